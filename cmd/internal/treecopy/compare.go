package treecopy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// maxCompareBytes bounds the range of a file that a comparison reads at once.
const maxCompareBytes = 1 << 20

// equal reports whether a live inode has the attributes and the content of an inode in a snapshot.
// It ignores the entries and the times of a directory. See Job.NoRead for noRead.
func (s *session) equal(ctx context.Context, src, live *inode, noRead bool) (bool, error) {
	switch {
	case live.Ino == src.Ino.Live() && live.Gen <= src.Gen: // The latter is the snapshot's ID.
		return true, nil
	case live.Mode != src.Mode || live.UID != src.UID || live.GID != src.GID || live.Rdev != src.Rdev,
		!src.IsDir() && (live.Size != src.Size || live.MtimeNS != src.MtimeNS):
		return false, nil
	}
	want, wantErr := s.details(ctx, src)
	have, haveErr := s.details(ctx, live)
	sameXattr := func(a, b cfs.Xattr) bool { return a.Name == b.Name && bytes.Equal(a.Value, b.Value) }
	same := bytes.Equal(want.target, have.target) && bytes.Equal(want.digest, have.digest) && slices.EqualFunc(want.xattrs, have.xattrs, sameXattr)
	if err := cmp.Or(wantErr, haveErr); err != nil || !same || !src.IsRegular() {
		return same, err
	}
	for attempt := 1; ; attempt++ { // The restriper may free a stripe before it is read.
		if same, err := s.equalData(ctx, src, live, noRead); !errors.Is(err, cfs.Stale) || attempt == maxAttempts {
			return same, err
		}
	}
}

// equalData compares two files of one size. Stripes are immutable, so it reads only the ranges
// whose extents differ.
func (s *session) equalData(ctx context.Context, a, b *inode, noRead bool) (bool, error) {
	first, second := extentReader{s: s, file: a}, extentReader{s: s, file: b}
	for off := uint64(0); off < a.Size; {
		x, xErr := first.at(ctx, off)
		y, yErr := second.at(ctx, off)
		if err := cmp.Or(xErr, yErr); err != nil {
			return false, err
		}
		end := min(x.End(), y.End())
		if x, y = x.Slice(off, end), y.Slice(off, end); !x.SameBytes(&y) {
			if noRead {
				return false, nil
			}
			end = min(end, off+maxCompareBytes)
			p, xErr := s.readExtent(ctx, x.Slice(off, end))
			q, yErr := s.readExtent(ctx, y.Slice(off, end))
			if err := cmp.Or(xErr, yErr); err != nil || !bytes.Equal(p, q) {
				return false, err
			}
		}
		off = end
	}
	return true, nil
}

func (s *session) readExtent(ctx context.Context, x cfs.Extent) ([]byte, error) {
	if x.Kind == cfs.ExtentInline {
		return x.Inline, nil
	}
	data := make([]byte, x.Len)
	if x.Kind == cfs.ExtentHole {
		return data, nil
	}
	return data, s.Read(ctx, []cfs.Extent{x}, data)
}
