package sdk

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/claudefs/claudefs/vfs"
)

var errOtherClient = errors.New("the file was opened by another client")

// Range is a part of a file for ReadRanges to read.
type Range struct {
	File *File
	Off  int64
	Buf  []byte
	// ReadRanges sets N and Err to what File.ReadAt would return.
	N   int
	Err error
}

// ReadRanges reads many ranges of one or more files concurrently, and returns the first range's
// error that is not io.EOF. The buffers must not overlap.
//
// Ranges of up to 64 KiB share their requests to the servers, so one call takes much less CPU time
// than a ReadAt for each range.
func (c *Client) ReadRanges(ctx context.Context, ranges []Range) (err error) {
	reads, valid := make([]vfs.Range, len(ranges)), make([]*vfs.Range, 0, len(ranges))
	for i := range ranges {
		r := &ranges[i]
		if r.N, r.Err = 0, c.checkRange(r); r.Err == nil && len(r.Buf) > 0 {
			reads[i] = vfs.Range{File: r.File.file, Off: uint64(r.Off), Buf: r.Buf}
			valid = append(valid, &reads[i])
		}
	}
	c.vfs.ReadRanges(ctx, valid)
	for i := range ranges {
		r := &ranges[i]
		if read := &reads[i]; read.File != nil {
			r.N, r.Err = r.File.readResult(r.Buf, read.N, read.Err)
		}
		if r.Err != io.EOF {
			err = cmp.Or(err, r.Err)
		}
	}
	return err
}

func (c *Client) checkRange(r *Range) error {
	switch {
	case r.File == nil:
		return pathError("read", "", fs.ErrInvalid)
	case r.File.c.conn != c.conn:
		return pathError("read", r.File.name, errOtherClient)
	}
	return r.File.checkIO("read", r.Off)
}
