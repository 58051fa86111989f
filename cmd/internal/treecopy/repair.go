package treecopy

import (
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"path"
	"slices"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// maxSwapRows bounds the rows that one command replaces. With their replacements, they stay below
// cfs.MaxCommandExtents.
const maxSwapRows = 256

// errChangedMeanwhile means that a file no longer matches the attributes that the caller has seen.
var errChangedMeanwhile = errors.New("it changed during the restore")

// Repairer restores lost files from data outside the cluster. It is safe for concurrent use.
type Repairer struct{ s *session }

// LostFile is a live file with lost data.
type LostFile struct {
	admin.LostFile
	// Attr holds the attributes on which the caller has based its choice of a source. A repair
	// fails if the file's content or owner has changed since.
	Attr cfs.Attr
}

// NewRepairer opens a session. The caller must call Close.
func NewRepairer(ctx context.Context, cfg client.Config) (*Repairer, error) {
	s, err := openSession(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &Repairer{s}, nil
}

// Close ends the session, even if ctx is canceled.
func (r *Repairer) Close(ctx context.Context) error { return r.s.close(ctx) }

// Stat sets the Attr of each file from its first path. Attr stays zero if that path is gone.
func (r *Repairer) Stat(ctx context.Context, files []*LostFile) error {
	byDir := map[string][]*LostFile{}
	for _, f := range files {
		dir := path.Dir(f.Paths[0])
		byDir[dir] = append(byDir[dir], f)
	}
	return inParallel(ctx, slices.Collect(maps.Keys(byDir)), func(ctx context.Context, name string) error {
		dir, err := r.findDir(ctx, name)
		for batch := range slices.Chunk(byDir[name], cfs.MaxQueryNames) {
			if err == nil {
				err = r.statIn(ctx, dir, batch)
			}
		}
		if errors.Is(err, cfs.Stale) { // A directory has been removed.
			return nil
		}
		return pathError(name, err)
	})
}

// findDir returns the directory at a clean absolute path, or nil.
func (r *Repairer) findDir(ctx context.Context, name string) (*inode, error) {
	dir, err := r.s.find(ctx, &inode{Attr: cfs.Attr{Ino: cfs.RootIno, Mode: cfs.ModeDir}}, name)
	if dir == nil || !dir.IsDir() {
		return nil, err
	}
	return dir, nil
}

func (r *Repairer) statIn(ctx context.Context, dir *inode, files []*LostFile) error {
	names := make([]string, len(files))
	for i, f := range files {
		names[i] = path.Base(f.Paths[0])
	}
	found, err := r.s.lookupAll(ctx, dir, slices.Compact(slices.Sorted(slices.Values(names))))
	for i, f := range files {
		if n := found[names[i]]; n != nil && n.IsRegular() {
			f.Attr = n.Attr
		}
	}
	return err
}

// AccessACL returns the access ACL of a file, or nil if it has none.
func (r *Repairer) AccessACL(ctx context.Context, f *LostFile) ([]byte, error) {
	a, err := r.s.query(ctx, cfs.Query{Kind: cfs.QueryGetXattr, Ino: f.Attr.Ino, Name: cfs.XattrACLAccess})
	if errors.Is(err, cfs.NoAttr) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return a.Value, nil
}

// Patch stores the lost ranges of a file again, from a source that has exactly its content. It
// returns the number of bytes that it has stored.
//
// Like the restriper, Patch swaps extents for equal ones. It therefore changes no attribute, needs
// no quota, sends nothing to another site, and cannot undo a concurrent write. If it is
// interrupted, the remaining ranges are still lost and the file still matches its source.
func (r *Repairer) Patch(ctx context.Context, f *LostFile, src io.ReaderAt) (stored uint64, _ error) {
	rows, err := r.listedRows(ctx, f)
	if err != nil {
		return 0, err
	}
	for len(rows) > 0 {
		n, size := 1, rows[0].Len
		for ; n < min(len(rows), maxSwapRows) && size+rows[n].Len <= client.MaxPut; n++ {
			size += rows[n].Len
		}
		data := make([]byte, size)
		for rest, i := data, 0; i < n; rest, i = rest[rows[i].Len:], i+1 {
			if err := readFull(src, rest[:f.visibleBytes(rows[i])], rows[i].Off); err != nil {
				return stored, err
			}
		}
		if err := r.store(ctx, cfs.Op{Kind: cfs.OpSwap, Ino: f.Attr.Ino, Expect: rows[:n]}, data, rows[:n]); err != nil {
			return stored, err
		}
		rows, stored = rows[n:], stored+size
	}
	return stored, nil
}

func readFull(src io.ReaderAt, p []byte, off uint64) error {
	if n, err := src.ReadAt(p, int64(off)); n < len(p) {
		return cfs.Errorf("", cfs.IO, "cannot read the backup at offset %d: %w", off+uint64(n), err)
	}
	return nil
}

// matches reports whether a file still has the content and the owner that the caller has seen.
func (f *LostFile) matches(now *cfs.Attr) bool {
	return now.ContentVersion() == f.Attr.ContentVersion() && now.UID == f.Attr.UID
}

// visibleBytes returns the length of a row without the part beyond the end of the file.
func (f *LostFile) visibleBytes(x cfs.Extent) uint64 {
	return min(x.End(), f.Attr.Size) - min(x.Off, f.Attr.Size)
}

// listedRows returns the stripe extents of a file that overlap its lost ranges.
func (r *Repairer) listedRows(ctx context.Context, f *LostFile) (rows []cfs.Extent, _ error) {
	for off, ranges := uint64(0), f.Ranges; len(ranges) > 0; {
		a, err := r.s.query(ctx, cfs.Query{Kind: cfs.QueryExtents, Ino: f.Attr.Ino, Off: max(off, ranges[0].Offset), End: math.MaxUint64})
		if errors.Is(err, cfs.Stale) || err == nil && !f.matches(&a.Attr) {
			return nil, errChangedMeanwhile
		} else if err != nil {
			return nil, err
		}
		for _, x := range a.Extents {
			for len(ranges) > 0 && ranges[0].Offset+ranges[0].Length <= x.Off {
				ranges = ranges[1:]
			}
			if x.Kind == cfs.ExtentStripe && len(ranges) > 0 && ranges[0].Offset < x.End() {
				rows = append(rows, x)
			}
			off = x.End()
		}
		if !a.More || len(a.Extents) == 0 {
			break
		}
	}
	return rows, nil
}

// store writes data to new stripes, and commits them with op. The data is the concatenation of the
// file's ranges in spans, of which only Off and Len count.
func (r *Repairer) store(ctx context.Context, op cfs.Op, data []byte, spans []cfs.Extent) error {
	release, err := r.s.client.Raw().Reserve(ctx, len(data))
	if err != nil {
		return err
	}
	defer release()
	for attempt := 1; ; attempt++ {
		put, err := r.s.Put(ctx, data)
		if err == nil {
			op.Extents, op.Epochs = spread(put.Extents, spans), put.Epochs
			_, err = r.submit(ctx, op)
			put.Release()
		}
		// A rebuild changes the epochs of groups, which makes their uncommitted stripes useless.
		kind := cfs.KindOf(err)
		if attempt == maxAttempts || kind != cfs.StaleEpoch && kind != cfs.BelowFloor && kind != cfs.NoSession {
			return err
		}
	}
}

// spread maps the extents of concatenated data to the ranges that the data came from.
func spread(packed, spans []cfs.Extent) (extents []cfs.Extent) {
	start := uint64(0)
	for _, span := range spans {
		end := start + span.Len
		for _, x := range packed {
			if x.Off < end && x.End() > start {
				piece := x.Slice(max(x.Off, start), min(x.End(), end))
				piece.Off += span.Off - start
				extents = append(extents, piece)
			}
		}
		start = end
	}
	return extents
}

// submit commits operations as one command, and returns a refusal as an error.
func (r *Repairer) submit(ctx context.Context, ops ...cfs.Op) (*cfs.Reply, error) {
	reply, err := r.s.Submit(ctx, ops)
	switch {
	case err != nil || reply.Kind == cfs.KindOK:
		return reply, err
	case reply.Kind == cfs.Conflict:
		return nil, errChangedMeanwhile
	}
	return nil, cfs.E(ops[reply.Failed].Kind.String(), reply.Kind, nil)
}
