package treecopy

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// extentPage bounds the extents of one query and of one write, and so their inline data to 512 KiB.
const extentPage = 32

// extentReader reads the extents that hold a file's data, in order.
type extentReader struct {
	s    *session
	file *inode
	page []cfs.Extent // read and not yet consumed
	next uint64       // the offset of the next page
}

// fill reads a page if the last one is consumed. The page stays empty at the end of the file.
func (r *extentReader) fill(ctx context.Context) error {
	for size := r.file.Size; len(r.page) == 0 && r.next < size; {
		a, err := r.s.query(ctx, cfs.Query{Kind: cfs.QueryExtents, Ino: r.file.Ino, Off: r.next, End: size, Limit: extentPage})
		if err != nil {
			return err
		}
		for _, x := range a.Extents {
			// A relocation may have moved the boundaries since the last page.
			x = x.Slice(max(x.Off, r.next), min(x.End(), size))
			if r.next = x.End(); x.Kind != cfs.ExtentUnwritten {
				r.page = append(r.page, x)
			}
		}
		if !a.More {
			r.next = size
		}
	}
	return nil
}

// at returns the extent or hole that contains off. Each call must pass an offset within the last
// result, or its end.
func (r *extentReader) at(ctx context.Context, off uint64) (cfs.Extent, error) {
	if len(r.page) > 0 && r.page[0].End() == off {
		r.page = r.page[1:]
	}
	switch err := r.fill(ctx); {
	case err != nil || len(r.page) == 0:
		return cfs.Extent{Off: off, Len: r.file.Size - off}, err
	case r.page[0].Off > off:
		return cfs.Extent{Off: off, Len: r.page[0].Off - off}, nil
	}
	return r.page[0], nil
}
