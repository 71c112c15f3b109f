// Builds the files that the node embeds. They are committed, so building the node needs no npm.
import { readFileSync } from 'node:fs';
import { buildSync } from 'esbuild';

const generated = 'Code generated from web/ by "make page". DO NOT EDIT.';
// The notice is part of the script, so it travels with every copy of the program.
const notice = readFileSync('node_modules/preact/LICENSE', 'utf8');

buildSync({
  entryPoints: ['page.jsx', 'page.css', 'index.html', 'icon.svg'],
  loader: { '.html': 'copy', '.svg': 'copy' },
  outdir: '../internal/node/web/assets',
  banner: { js: `/* ${generated}\n\nIncludes Preact.\n\n${notice}*/`, css: `/* ${generated} */` },
  bundle: true,
  minify: true,
  target: 'es2022',
  jsx: 'automatic',
  jsxImportSource: 'preact',
});
