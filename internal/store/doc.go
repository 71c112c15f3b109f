// Package store keeps, moves, verifies, repairs and deletes all that machines pass on to each other.
//
// A piece is up to 512 KiB of content, in a file that is named after its SHA-256. Everything in a Store is a piece:
//
//	the root list                   its digest identifies the bundle
//	  further lists                 only if the bundle's file has many pieces
//	    the bundle's file           in small pieces; its archive starts with the lists of the large files
//	      the large files           in large pieces
//
// Each level names the pieces of the next one. So no source needs any trust, two pushes share their common pieces, and
// to resume a transfer is to see which pieces are there.
//
// One rule covers damage: wrong content or an I/O error is damage, and no other error is. A damaged piece counts as
// missing, and a good copy overwrites it.
//
// A bundle's owner is the limited signing key that has pushed it, or "" for all other keys.
// A source is a machine that may have a piece. A part is the bytes of a piece that one request asks for.
//
// Every member may read a Store. Secrets are in a Private store, which has no method that serves a part.
package store
