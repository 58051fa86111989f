package sdk_test

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/sdk"
)

func TestReadRangesAgreesWithReadAt(t *testing.T) {
	ctx, cfg := t.Context(), newRoot(t)
	c, data := connect(t, cfg), make([]byte, 5<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	must(t, c.WriteFile(ctx, "large", data, 0o644))
	must(t, c.WriteFile(ctx, "inline", data[:100], 0o644))
	open := func(c *sdk.Client, name string, flag int) *sdk.File {
		f, err := c.OpenFile(ctx, name, flag, 0)
		must(t, err)
		t.Cleanup(func() { _ = f.Close() }) // Some are closed already.
		return f
	}
	large, inline := open(c, "large", os.O_RDWR), open(c, "inline", os.O_RDONLY)
	must(t, large.Truncate(6<<20))
	_, err := large.WriteAt([]byte("not committed"), 1000)
	must(t, err)

	ranges := []sdk.Range{{File: inline, Buf: make([]byte, 200)}, {File: large, Buf: make([]byte, 4096)}, {File: large}}
	for range 3000 {
		ranges = append(ranges, sdk.Range{File: large, Off: rand.Int64N(6<<20 + 4096), Buf: bytes.Repeat([]byte{1}, 1+rand.IntN(5000))})
	}
	ranges = append(ranges, sdk.Range{File: large, Off: 1 << 20, Buf: make([]byte, 1<<20)})
	must(t, c.ReadRanges(ctx, ranges))
	for _, r := range ranges {
		want := make([]byte, len(r.Buf))
		if n, err := r.File.ReadAt(want, r.Off); err != r.Err || !bytes.Equal(r.Buf[:r.N], want[:n]) {
			t.Fatalf("%d bytes at %d differ: got %d and %v, want %d and %v", len(r.Buf), r.Off, r.N, r.Err, n, err)
		}
	}
	wantErr(t, ranges[0].Err, io.EOF)

	closed := open(c, "large", os.O_RDONLY)
	must(t, closed.Close())
	for want, bad := range map[error]sdk.Range{
		fs.ErrInvalid: {}, fs.ErrClosed: {File: closed}, syscall.EINVAL: {File: large, Off: -1},
		syscall.EISDIR: {File: open(c, "/", os.O_RDONLY)}, cfs.Closed: {File: open(c, "inline", os.O_WRONLY)},
	} {
		bad.Buf = make([]byte, 1)
		both := []sdk.Range{bad, {File: inline, Buf: make([]byte, 1)}}
		if wantErr(t, c.ReadRanges(ctx, both), want); both[1].N != 1 {
			t.Errorf("%v has stopped another range: %v", want, both[1].Err)
		}
	}
	if connect(t, cfg).ReadRanges(ctx, ranges[:1]) == nil {
		t.Error("another client has read the file")
	}

	canceled, cancel := context.WithCancel(ctx)
	cancel()
	wantErr(t, c.ReadRanges(canceled, ranges), context.Canceled)
}
