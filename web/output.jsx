// What a machine's scripts have printed. Only a person who is signed in can read it.
import { useMemo } from 'preact/hooks';
import { capital, count, sentence } from './format.js';
import { followMachine, store } from './store.js';

const titles = { 'previous-apply': 'apply of the previous bundle', 'latest-check': 'the latest check' };

// Control characters are shown as escapes such as \x1b, as in pacectl.
const escaped = (text) => text.replaceAll('\r\n', '\n')
  .replace(/[^\P{Cc}\t\n]/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, '0')}`);

// The end of a script's output usually says why it failed.
const showEnd = (box) => box?.scrollTo(0, box.scrollHeight);

function Part({ part, first }) {
  const title = titles[part.step] ?? part.step;
  const text = useMemo(() => escaped(part.text), [part.text]);
  return (
    <>
      {first && <h4>{title}</h4>}
      {part.cut_bytes > 0 && <p class="small cut">{count(part.cut_bytes, 'byte')} cut here</p>}
      {text && <pre ref={showEnd} tabindex="0" role="group" aria-label={`Output of ${title}`}><code>{text}</code></pre>}
      {!text && first && <p class="small muted">It printed nothing.</p>}
    </>
  );
}

function Attempt({ output }) {
  if (output.error) return <p class="small muted">{sentence(output.error)}</p>;
  const { attempt, what, phase, parts } = output;
  return (
    <>
      <p class="small muted">Attempt {attempt}, {sentence(what ?? '')} {sentence(capital(phase ?? 'ended'))}</p>
      {parts.map((part, i) => (
        <Part key={`${attempt} ${i} ${part.text.length}`} part={part} first={part.section !== parts[i - 1]?.section} />
      ))}
    </>
  );
}

export function Output() {
  const { output, sessionEnds, fleet } = store;
  if (!sessionEnds && fleet.rollout) {
    return (
      <section id="output">
        <h3>Output, history and facts</h3>
        <p class="small muted">
          {store.signedOut || 'Only administrators can read them.'} To sign in, run <code>pacectl dashboard</code>.
        </p>
      </section>
    );
  }
  if (!output?.attempt && !output?.ended && !(output?.error && fleet.rollout)) return null;
  return (
    <section id="output">
      <h3>Output</h3>
      <Attempt output={output} />
      <p>
        <button name="reload-output" class="plain small accent" onClick={followMachine}>Check for newer output</button>
      </p>
    </section>
  );
}
