package admin

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
)

// LostFile is a file with data that is lost: too few of its shards are intact on devices that have
// neither failed nor are out. Damage counts once a read, a scrub or a rebuild has found it.
type LostFile struct {
	// Paths are all names of the file. In a snapshot, they lead through its .snapshots directory.
	Paths []string `json:"paths"`
	// Snapshot is the path of the snapshot that has the file, or empty for a live file.
	Snapshot string      `json:"snapshot"`
	Size     uint64      `json:"size"`
	Ranges   []ByteRange `json:"ranges"` // ascending, and not adjacent
}

// ByteRange is a part of a file.
type ByteRange struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
}

// Lost yields the live files that have lost data, and then those of each snapshot. An error ends
// the sequence.
//
// If anything is lost, it reads the whole extent table, and then the extents of each affected file
// in each tree. Files that change meanwhile may be missed.
func (c *Client) Lost(ctx context.Context) iter.Seq2[LostFile, error] {
	return func(yield func(LostFile, error) bool) {
		l := &lostListing{c: c, yield: yield, stripes: map[cfs.PGID]map[cfs.StripeID]bool{}}
		if err := l.list(ctx); err != nil && err != errStopped {
			yield(LostFile{}, err)
		}
	}
}

// errStopped means that the caller has ended a sequence.
var errStopped = errors.New("stopped")

// lostListing is one run of Lost.
type lostListing struct {
	c     *Client
	yield func(LostFile, error) bool
	// stripes has the lost stripes of each group. The set is nil if all are lost.
	stripes map[cfs.PGID]map[cfs.StripeID]bool
	inodes  []cfs.Ino // ascending; those with a lost stripe in any tree
}

func (l *lostListing) list(ctx context.Context) error {
	groups, err := l.findStripes(ctx)
	for batch := range slices.Chunk(groups, cfs.MaxQueryPGs) {
		if err == nil {
			err = l.findInodes(ctx, batch)
		}
	}
	if err != nil || len(l.inodes) == 0 {
		return err
	}
	slices.Sort(l.inodes)
	l.inodes = slices.Compact(l.inodes)
	if err := l.listTree(ctx, newTree(l.c, nil)); err != nil {
		return err
	}
	snapshots, err := l.c.Snapshots(ctx, "")
	for i := 0; i < len(snapshots) && err == nil; i++ {
		if err = l.listTree(ctx, newTree(l.c, &snapshots[i])); errors.Is(err, cfs.Stale) {
			err = nil // It has been deleted.
		}
	}
	return err
}

// findStripes returns the groups that have lost stripes.
func (l *lostListing) findStripes(ctx context.Context) (groups []cfs.PGID, _ error) {
	if _, err := l.c.conn().BriefMap(ctx); err != nil { // It outlasts an election.
		return nil, err
	}
	s, servers, err := l.c.inspectAll(ctx)
	if err != nil {
		return nil, err
	}
	if !s.FromLeader {
		return nil, cfs.Errorf("", cfs.Unavailable, `the cluster has no leader: see "cfs admin status"`)
	}
	search := &lossSearch{conn: l.c.conn(), state: s, budget: math.MaxInt}
	for _, g := range lossyGroups(s, servers) {
		var lost map[cfs.StripeID]bool
		if !g.allLost() {
			lost = map[cfs.StripeID]bool{}
			if err := search.each(ctx, &g, func(s *cfs.StripeInfo) bool { lost[s.Stripe] = true; return true }); err != nil {
				return nil, err
			}
		}
		if g.allLost() || len(lost) > 0 {
			l.stripes[g.ID], groups = lost, append(groups, g.ID)
		}
	}
	return groups, nil
}

func (l *lostListing) isLost(x *cfs.Extent) bool {
	lost, ok := l.stripes[x.PG]
	return x.Kind == cfs.ExtentStripe && ok && (lost == nil || lost[x.Stripe])
}

// findInodes adds the inodes that refer to lost stripes of the groups.
func (l *lostListing) findInodes(ctx context.Context, groups []cfs.PGID) error {
	for q := (&cfs.Query{Kind: cfs.QueryGroupRows, PGs: groups}); ; {
		a, err := l.c.conn().Query(ctx, q)
		if errors.Is(err, cfs.BadRequest) {
			return cfs.Errorf("", cfs.Unsupported, "the leader cannot list lost files: upgrade the servers (%v)", err)
		}
		if err != nil {
			return err
		}
		for i := range a.Rows {
			if row, n := &a.Rows[i], len(l.inodes); l.isLost(&row.Extent) && (n == 0 || l.inodes[n-1] != row.Ino) {
				l.inodes = append(l.inodes, row.Ino)
			}
		}
		if !a.More {
			return nil
		}
		q.Ino, q.Index, q.Off = a.Next.Ino, a.Next.End, a.Next.Off
	}
}

// listTree yields the affected files that a tree has.
func (l *lostListing) listTree(ctx context.Context, t *tree) error {
	for batch := range slices.Chunk(l.inodes, cfs.MaxQueryInodes) {
		inodes, err := t.inodes(ctx, batch)
		if err != nil {
			return err
		}
		ranges, errs := make([][]ByteRange, len(inodes)), make([]error, len(inodes))
		conn.Parallel(len(inodes), func(i int) { ranges[i], errs[i] = l.lostRanges(ctx, t.number(inodes[i].Attr.Ino)) })
		for i := range inodes {
			f := LostFile{Snapshot: t.snapshotPath(), Size: inodes[i].Attr.Size, Ranges: ranges[i]}
			if err = errs[i]; err == nil && len(f.Ranges) > 0 {
				f.Paths, err = t.paths(ctx, &inodes[i])
			}
			if err != nil {
				return err
			}
			if len(f.Paths) > 0 && !l.yield(f, nil) {
				return errStopped
			}
		}
	}
	return nil
}

// lostRanges returns nothing if the file has been deleted.
func (l *lostListing) lostRanges(ctx context.Context, file cfs.Ino) (ranges []ByteRange, _ error) {
	for q := (&cfs.Query{Kind: cfs.QueryExtents, Ino: file, End: math.MaxUint64}); ; {
		a, err := l.c.conn().Query(ctx, q)
		if errors.Is(err, cfs.Stale) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		for i := range a.Extents {
			x, last := &a.Extents[i], len(ranges)-1
			switch q.Off = x.End(); {
			case !l.isLost(x):
			case last >= 0 && ranges[last].Offset+ranges[last].Length == x.Off:
				ranges[last].Length += x.Len
			default:
				ranges = append(ranges, ByteRange{x.Off, x.Len})
			}
		}
		if !a.More || len(a.Extents) == 0 {
			return ranges, nil
		}
	}
}
