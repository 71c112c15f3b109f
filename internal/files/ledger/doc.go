// Package ledger decides what to do with each path that a bundle lists, or has listed. Package files carries that out.
//
// The ledger is a machine's memory of those paths: one Record for each. docs/design/README.md has the rules.
// The main rule is that a path's content and access depend only on the target, and on the path's original.
// They do not depend on the pushes in between.
//
//   - The target is the list of files that the machine is about to get, rendered for this machine.
//   - An attempt is one try of one bundle. If it fails, its revert places the target of the last successful attempt.
//   - The original is what a path held before pace-node first changed it, or what a package has installed since.
//   - Content is ours if an entry has asked for it. All other content is foreign.
//   - To take a path back is to give it its original again. Without an original, that deletes the file.
//
// The ledger is saved before any file changes, with both the old and the new content of that file. So after a crash, it
// is clear which files are ours, and the next attempt finishes the job.
package ledger
