package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/index"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

const (
	// lagGap is the lag from which the latest changes count as a gap.
	lagGap = time.Minute
	// creationTimeout bounds the wait for the cluster's time of creation.
	creationTimeout = 2 * time.Second
	// maxEarlierPaths bounds the renames of directories that a search follows.
	maxEarlierPaths = 16
)

// Record is a removal, replacement or rename.
type Record struct {
	Time     time.Time `json:"time"`
	Event    string    `json:"event" enum:"removed,replaced,renamed"`
	Path     string    `json:"path"`
	NewPath  string    `json:"new_path" doc:"Of a renamed file."`
	Type     string    `json:"type" doc:"As in the view files. Empty if it is unknown."`
	UID      *uint32   `json:"uid" doc:"The user who made the change. Null if that was at the other site."`
	Client   string    `json:"client"`
	Snapshot string    `json:"snapshot" doc:"The newest snapshot from before the change began that has the file, as PATH/.snapshots/NAME. Empty if there is none."`
	Restore  string    `json:"restore" doc:"The command that restores the file from it."`
	Names    uint64    `json:"names" doc:"The names below a removed directory that were removed with it. They have no records of their own here."`
	Warning  string    `json:"warning" doc:"What the command cannot restore, or why there is none."`
}

// Result is the answer to a search.
type Result struct {
	Records []Record `json:"records" doc:"The newest first."`
	More    bool     `json:"more" doc:"The limit has cut off older records."`
	Gaps    []Gap    `json:"gaps"`
}

// view is one version of a Log. Its files stay readable when the Log removes them.
type view struct {
	files []*os.File // oldest first
	// older counts the first files, which end before the view's time. A tree may have begun in them.
	older int
	gaps  []Gap
}

// open returns the records since a time. Some older ones may be among them.
func (l *Log) open(since time.Time) (*view, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m, v := l.m.clone(), &view{}
	for _, s := range m.Segments {
		switch f, err := os.Open(l.path(s.Name)); {
		case errors.Is(err, os.ErrNotExist):
			m.addGap(s.First, s.Last, "a file with records is missing")
		case err != nil:
			closeAll(v.files)
			return nil, err
		default:
			if s.Last.Before(since) && v.older == len(v.files) {
				v.older++
			}
			v.files = append(v.files, f)
		}
	}
	if time.Since(m.Complete) > lagGap {
		m.addGap(m.Complete, time.Now(), "cfs mgmt has not read these changes yet")
	}
	for _, g := range m.Gaps {
		if g.From.Before(since) {
			g.From = since.UTC()
		}
		if !g.To.Before(since) {
			v.gaps = append(v.gaps, g)
		}
	}
	return v, nil
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // They were only read.
	}
}

// Search returns the newest records at or below a path within an age, and the renames of the
// directories above it, which it follows. The removal of a tree is one record. It asks the
// cluster which snapshots have the files.
func (l *Log) Search(ctx context.Context, cluster *admin.Client, name string, age time.Duration, limit int) (*Result, error) {
	if !path.IsAbs(name) {
		return nil, cfs.Errorf("", cfs.Invalid, "invalid path %q: want an absolute path in the cluster", name)
	}
	since := time.Now().Add(-min(age, Retention))
	v, err := l.open(since)
	if err != nil {
		return nil, err
	}
	defer closeAll(v.files)
	rows, err := v.search(ctx, &filter{paths: []string{index.Text(path.Clean(name))}, sinceNS: since.UnixNano()}, limit+1)
	if err != nil {
		return nil, err
	}
	result := &Result{More: len(rows) > limit, Gaps: gapsSinceCreation(ctx, cluster, v.gaps)}
	rows = rows[:min(len(rows), limit)]
	for _, r := range rows {
		result.Records = append(result.Records, Record{
			Time: time.Unix(0, r.Time).UTC(), Event: r.Event, Path: r.Path, NewPath: r.NewPath, Type: r.Type, UID: r.UID, Client: r.Client,
		})
	}
	return result, addSnapshots(ctx, cluster, rows, result.Records)
}

// gapsSinceCreation leaves out the time before the cluster existed, in which nothing was removed.
func gapsSinceCreation(ctx context.Context, cluster *admin.Client, gaps []Gap) []Gap {
	if len(gaps) == 0 {
		return gaps
	}
	// The records are readable during an outage too, so the lookup must not wait for its end.
	ctx, cancel := context.WithTimeout(ctx, creationTimeout)
	defer cancel()
	root, err := cluster.Lookup(ctx, "/")
	if err != nil {
		return gaps
	}
	created := time.Unix(0, root.BtimeNS).UTC()
	for i, g := range gaps {
		// A creation after the gap's end means that a clock was wrong.
		if g.From.Before(created) && created.Before(g.To) {
			gaps[i].From = created
		}
	}
	return gaps
}

// match is a row that a search has selected.
type match struct {
	row
	tree *tree // nil unless it is the removal of a directory
}

// search returns the newest rows that match, the newest first.
func (v *view) search(ctx context.Context, f *filter, limit int) (found []match, _ error) {
	for i, file := range slices.Backward(v.files) {
		complete := len(found) == limit || i < v.older
		if complete && len(f.trees.open) == 0 {
			break
		}
		rows, err := searchSegment(file, f, limit-len(found))
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return nil, fmt.Errorf("read the records of removals: %w", err)
		}
		slices.Reverse(rows)
		found = append(found, rows...)
	}
	return found, nil
}

// key has the columns that a search needs of every row.
type key struct {
	Time    int64   `parquet:"time,timestamp(nanosecond:local)"`
	Index   uint64  `parquet:"log_index,delta"`
	Event   string  `parquet:"event,dict"`
	Path    string  `parquet:"path"`
	NewPath string  `parquet:"new_path"`
	Type    string  `parquet:"type,dict"`
	Ino     uint64  `parquet:"ino,delta"`
	UID     *uint32 `parquet:"uid,optional"`
}

// filter selects the rows of a path. It must see them from the newest to the oldest.
type filter struct {
	// paths has that path, and those that it had before the renames of directories.
	paths   []string
	sinceNS int64
	trees   treeFolder
}

func (f *filter) matches(k key) (matched bool) {
	if k.Time < f.sinceNS {
		return false
	}
	for _, name := range f.paths {
		matched = matched || isBelow(k.Path, name)
		if k.NewPath == "" {
			continue
		}
		movedHere := isBelow(name, k.NewPath)
		matched = matched || movedHere || isBelow(k.NewPath, name) || isBelow(name, k.Path)
		if !movedHere || k.Type != "dir" || len(f.paths) >= maxEarlierPaths {
			continue
		}
		if earlier := k.Path + name[len(k.NewPath):]; !slices.Contains(f.paths, earlier) {
			f.paths = append(f.paths, earlier)
		}
	}
	return matched
}

// isBelow reports whether a clean absolute path is dir or lies inside it.
func isBelow(name, dir string) bool {
	rest, ok := strings.CutPrefix(name, dir)
	return ok && (rest == "" || rest[0] == '/' || dir == "/")
}

// searchSegment returns the last rows of a file that match, in order.
func searchSegment(file *os.File, f *filter, limit int) (found []match, _ error) {
	var keys []key
	for k, err := range readRows[key](file, 0) {
		if err != nil {
			return nil, err
		}
		keys = append(keys, k)
	}
	var wanted []int
	trees := map[int]*tree{}
	for n, k := range slices.Backward(keys) {
		if !f.trees.fold(&k) && len(wanted) < limit && f.matches(k) {
			wanted, trees[n] = append(wanted, n), f.trees.begin(&k)
		}
	}
	if len(wanted) == 0 {
		return nil, nil
	}
	slices.Reverse(wanted)
	n := wanted[0]
	for r, err := range readRows[row](file, n) {
		if err != nil {
			return nil, err
		}
		if n == wanted[len(found)] {
			found = append(found, match{r, trees[n]})
		}
		n++
		if len(found) == len(wanted) {
			break
		}
	}
	return found, nil
}

// readRows yields the rows of a file, after the first few.
func readRows[Row any](file *os.File, skip int) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		reader, err := parquetfile.NewReader[Row](file)
		if err == nil {
			defer reader.Close()
		}
		for err == nil {
			batch := make([]Row, parquetfile.BatchRows) // The consumer may still hold earlier rows.
			var n int
			n, err = reader.Read(batch)
			for _, r := range batch[:n] {
				skip--
				if skip < 0 && !yield(r, nil) {
					return
				}
			}
		}
		if err != io.EOF {
			yield(*new(Row), err)
		}
	}
}
