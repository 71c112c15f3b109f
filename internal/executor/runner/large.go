package runner

import (
	"bufio"
	"context"
	"io"

	"pace-node/internal/executor"
	"pace-node/internal/format/signed"
)

// ReadPiece returns the content of one piece of a large file.
type ReadPiece func(context.Context, signed.Piece) ([]byte, error)

// maxOffers limits how often Stage offers files, which means that it sends their content to the executor.
// One offer is enough, unless a script touches a file meanwhile.
const maxOffers = 3

// Lacks returns the bytes of large files that Stage would write for a bundle file. It needs no piece.
// It deletes what was staged only for other bundles, so that their room counts as free.
//
// It fails like Stage if the machine may not run the bundle, but only if the bundle has large files.
func (r *Runner) Lacks(
	ctx context.Context, request executor.Request, bundle io.ReaderAt, size int64,
) (bytes int64, err error) {
	files, err := largeFilesOf(bundle, size)
	if err != nil || len(files) == 0 {
		return 0, err
	}
	lacking, err := r.offer(ctx, request, nil, io.NewSectionReader(bundle, 0, size))
	return piecesOf(files, lacking).Size(), err
}

// Stage lets the executor write its own verified copy of each large file that it lacks. Start needs those copies.
// Stage is cheap if nothing is lacking. After an error, the next call continues with the first incomplete file.
// request needs only the machine's fleet, id, name and label changes.
// progress gets the bytes that are left to copy, and may be nil.
//
// The error is that of read, a *durable.NoRoomError, or a refusal as from Start.
// It is executor.ErrBusy if another call of Stage goes on for long, and Lacks then fails in the same way.
func (r *Runner) Stage(
	ctx context.Context, request executor.Request, bundle io.ReaderAt, size int64,
	read ReadPiece, progress func(left int64),
) error {
	files, err := largeFilesOf(bundle, size)
	if err != nil || len(files) == 0 {
		return err
	}

	var lacking []int // The first call offers nothing, and so only asks.
	for range 1 + maxOffers {
		pieces := piecesOf(files, lacking)
		content := &pieceReader{ctx: ctx, read: read, progress: progress, pieces: pieces, left: pieces.Size()}
		lacking, err = r.offer(ctx, request, lacking, io.MultiReader(io.NewSectionReader(bundle, 0, size), content))
		if content.err != nil { // The executor has only seen that the content ends early.
			return content.err
		}
		if err != nil || len(lacking) == 0 {
			return err
		}
	}
	return executor.ErrNotStaged
}

// offer sends input, which is a bundle file and the content of the offered files. It returns the lacking files.
func (r *Runner) offer(ctx context.Context, request executor.Request, offered []int, input io.Reader) ([]int, error) {
	call := executor.Call{Method: executor.MethodStage, Job: executor.Job{Request: request}, Offered: offered}
	answer, err := r.backend.Do(ctx, call, input)
	return answer.Lacking, err
}

func largeFilesOf(bundle io.ReaderAt, size int64) ([]signed.LargeFile, error) {
	file := bufio.NewReader(io.NewSectionReader(bundle, 0, size))
	if _, err := signed.ReadHeader(file); err != nil {
		return nil, err
	}
	return signed.LargeFiles(file)
}

// piecesOf returns the pieces of the files with these indexes.
func piecesOf(files []signed.LargeFile, indexes []int) (pieces signed.Pieces) {
	for _, index := range indexes {
		pieces = append(pieces, files[index].Pieces...)
	}
	return pieces
}

// pieceReader reads the content of pieces, and holds one piece in memory.
type pieceReader struct {
	ctx      context.Context
	read     ReadPiece
	progress func(left int64)

	pieces signed.Pieces // not read yet
	left   int64         // the bytes of pieces
	unsent []byte        // the rest of the latest piece
	err    error         // from read
}

func (r *pieceReader) Read(p []byte) (int, error) {
	for len(r.unsent) == 0 {
		if len(r.pieces) == 0 {
			return 0, io.EOF
		}
		piece := r.pieces[0]
		if r.unsent, r.err = r.read(r.ctx, piece); r.err != nil {
			return 0, r.err
		}
		r.pieces = r.pieces[1:]
		r.left -= int64(piece.Size)
		if r.progress != nil {
			r.progress(r.left)
		}
	}

	n := copy(p, r.unsent)
	r.unsent = r.unsent[n:]
	return n, nil
}
