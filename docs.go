// Package pacenode embeds the documentation, so that every machine has that of its own version, also offline.
// This file is in the repository's root, because Go embeds only files in or below a package's folder.
package pacenode

import "embed"

// Documentation has the pages, and the files that the pages for users link to. Each has its path in the repository.
//
// The patterns for nginx-tls are narrow, because its make-ca writes a CA into the folders voter and server.
//
//go:embed README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE
//go:embed docs/*.md docs/*/*.md docs/recipes/*.yml docs/schema/*.json
//go:embed packaging/monitoring/README.md packaging/monitoring/pace-node*
//go:embed docs/examples/cloud-init.yaml docs/examples/helper.* docs/examples/notify-chat
//go:embed docs/examples/ansible docs/examples/config-file docs/examples/facts docs/examples/helper-go/main.go
//go:embed docs/examples/kernel docs/examples/night-window docs/examples/other-user docs/examples/powershell
//go:embed docs/examples/running-job docs/examples/shop docs/examples/ssh docs/examples/upgrade
//go:embed docs/examples/nginx-tls/make-ca docs/examples/nginx-tls/site docs/examples/nginx-tls/*/install
//go:embed docs/examples/nginx-tls/server/pace-tls.* docs/examples/nginx-tls/*/tls.conf
//go:embed docs/examples/nginx-tls/server/update docs/examples/nginx-tls/voter/.gitignore
//go:embed docs/examples/nginx-tls/voter/helper
var Documentation embed.FS
