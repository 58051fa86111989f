package perf

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// Peer is a mounted directory under a name.
type Peer struct {
	Name string // for the report: letters, digits and .-_
	Dir  string
}

// ParsePeer reads DIR or NAME=DIR; without a name it is the last of the path's. The kind of
// its error is Usage.
func ParsePeer(text string) (Peer, error) {
	name, dir, ok := strings.Cut(text, "=")
	if !ok || strings.Contains(name, "/") {
		name, dir = filepath.Base(text), text
	}
	if name == "" || dir == "" || strings.ContainsFunc(name, notOfName) {
		return Peer{}, cfs.Errorf(text, cfs.Usage, "want DIR or NAME=DIR, where NAME consists of letters, digits and .-_")
	}
	return Peer{name, dir}, nil
}

func notOfName(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(".-_", r)
}

// PeersConfig does the same work in several mounted directories.
type PeersConfig struct {
	Peers []Peer
	// Tree is what is unpacked, searched, cloned and built: a directory, a git repository or an
	// archive that tar reads; empty for Go's own source.
	Tree string
	// Scratch is a local directory for what is compared with.
	Scratch   string
	FileBytes units.Bytes // of the large file
	Files     int         // small files that each thread makes
	Runtime   Duration    // of each round of random operations on the large file
	Rounds    int
	Seed      uint64
	Quick     bool // a part of Go's source, where Tree is empty
	Progress  Progress

	// SecondMounts show the directories of the Peers of the same names through other mounts. A
	// name is repeated for each further mount. Only those peers run the jobs, whose rows also have
	// the label job.
	SecondMounts []Peer
	JobScale     float64  // factor for the number of operations in a job; required with SecondMounts
	Jobs         []string // if set, only these jobs run, and no other workloads; "all" selects every job
}

// maxPeerFiles bounds the small files of a thread.
const maxPeerFiles = 1_000_000

// check refuses what cannot be run. The kind is Usage.
func (c *PeersConfig) check() error {
	if len(c.Peers) == 0 {
		return cfs.Errorf("", cfs.Usage, "at least one directory is required")
	}
	for i, p := range c.Peers {
		if peerIndex(c.Peers, p.Name) != i {
			return cfs.Errorf(p.Name, cfs.Usage, "duplicate name: use NAME=DIR to tell the directories apart")
		}
	}
	if err := c.checkJobs(); err != nil {
		return err
	}
	if c.FileBytes < minFileBytes || c.FileBytes%largeBytes != 0 {
		return cfs.Errorf("--file", cfs.Usage, "invalid size %s: want a whole number of MiB, at least %s", c.FileBytes, units.Bytes(minFileBytes))
	}
	if c.Files < 1 || c.Files > maxPeerFiles {
		return cfs.Errorf("--files", cfs.Usage, "invalid value %d: want 1 to %d", c.Files, maxPeerFiles)
	}
	return checkTimedRounds(c.Rounds, c.Runtime)
}

// peerWork is one thing that is done in every directory, in turns.
type peerWork struct {
	labels Labels
	metric Metric // by which directories are compared
	run    func(ctx context.Context, d *peerDir) (Values, error)
}

// peerDir is a directory of ours in one that is measured.
type peerDir struct {
	path   string
	others []string // path on the other mounts
	round  int
}

func (d *peerDir) join(name string) string { return filepath.Join(d.path, name) }

// peerBench is a PeersConfig at work.
type peerBench struct {
	cfg     *PeersConfig
	rep     *Report
	fio     string // the program
	scratch string // ours
	dirs    []*peerDir
	tree    *sourceTree // nil where there is none
}

// BenchPeers does the same work in each of the directories, in turns: a large file, small
// files and their names, and what a person does with a source tree. Rows have the labels
// op and engine (the directory's name), and depth and bs where they apply. What the machine
// lacks is left out, and what fails in a directory has no figure there: notes say so.
func BenchPeers(ctx context.Context, cfg PeersConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	b := &peerBench{cfg: &cfg, rep: newReport("peers", "")}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := b.open(ctx); err != nil {
		return nil, err
	}
	// Random writes leave work in the background, such as compaction. On a shared machine it slows
	// whichever workload and file system come next, so these follow all rounds of the others.
	var first, last []turn
	for _, t := range b.turns() {
		if t.row.Labels["op"] == RandWrite {
			last = append(last, t)
		} else {
			first = append(first, t)
		}
	}
	if err := interleave(ctx, cfg.Rounds, first, cfg.Progress); err != nil {
		return nil, err
	}
	return b.rep.runRounds(ctx, cfg.Rounds, last, cfg.Progress)
}

// open makes our directories, and finds out what there is to work with.
func (b *peerBench) open(ctx context.Context) error {
	var where []string
	for _, p := range b.cfg.Peers {
		if err := benchutil.CheckSpace("--file", p.Dir, int64(b.cfg.FileBytes)); err != nil && len(b.cfg.Jobs) == 0 {
			return err
		}
		path, err := os.MkdirTemp(p.Dir, "cfs-perf-")
		if err == nil {
			path, err = filepath.Abs(path)
		}
		if err != nil {
			return cfs.E("create a directory in "+p.Name, cfs.KindOf(err), err)
		}
		b.dirs = append(b.dirs, &peerDir{path: path})
		where = append(where, p.Name+" at "+p.Dir)
	}
	b.rep.Device = strings.Join(where, ", ")
	b.rep.note("cold reads drop only the kernel's page cache, not the caches of a file system's own processes")
	err := b.findOtherMounts(ctx)
	if err != nil || len(b.cfg.Jobs) > 0 {
		return err
	}
	if b.scratch, err = benchutil.TempDir(b.cfg.Scratch); err != nil {
		return err
	}
	if b.fio, err = rawdisk.FindFio(); err != nil {
		b.rep.note("skipping random reads and writes: %v", err)
	}
	if b.tree, err = b.prepareTree(ctx); err != nil {
		if ctx.Err() != nil || b.cfg.Tree != "" {
			return err
		}
		b.rep.note("skipping the source tree workloads: %v", err)
	}
	return nil
}

func (b *peerBench) close() error {
	var err error
	for _, d := range b.dirs {
		err = errors.Join(err, os.RemoveAll(d.path))
	}
	if b.scratch != "" {
		err = errors.Join(err, os.RemoveAll(b.scratch))
	}
	return err
}

// turns has every directory take its turn at one work before the next one begins.
func (b *peerBench) turns() []turn {
	if len(b.cfg.Jobs) > 0 {
		return b.jobTurns()
	}
	works := append(b.fileWorks(), b.nameWorks()...)
	if b.tree != nil {
		works = append(works, b.tree.works()...)
	}
	var turns []turn
	for _, w := range works {
		var base *Row
		for i := range b.dirs {
			t := b.turn(w, i, base)
			turns, base = append(turns, t), cmp.Or(base, t.row)
		}
	}
	return append(turns, b.jobTurns()...)
}

// turn adds the row of a workload in peer i. A failure becomes a note in the report.
func (b *peerBench) turn(w peerWork, i int, base *Row) turn {
	p := b.cfg.Peers[i]
	row := b.rep.row(w.labels.with("engine", p.Name), base)
	row.compare = []Metric{w.metric}
	return turn{row, func(ctx context.Context) (Values, error) {
		b.dirs[i].round = len(row.Rounds)
		v, err := w.run(ctx, b.dirs[i])
		if err != nil && ctx.Err() == nil {
			b.rep.note("%s in %s failed: %v", w.labels, p.Name, err)
			return Values{}, nil
		}
		delete(v, CPUPerOp) // that of this process: others do the work
		delete(v, AllocsPerOp)
		return v, err
	}}
}

// Beside is the report with a column for each engine and a line for each work, titles
// first: the figure by which the rows of a work are compared.
func (r *Report) Beside() [][]string {
	var engines []string
	labels := slices.DeleteFunc(r.labelsUsed(), func(k string) bool { return k == "engine" })
	lines := map[string][]string{} // by the labels without the engine
	var order []string
	for _, row := range r.Rows {
		if len(row.compare) > 0 && !slices.Contains(engines, row.Labels["engine"]) {
			engines = append(engines, row.Labels["engine"])
		}
	}
	for _, row := range r.Rows {
		if len(row.compare) == 0 {
			continue
		}
		info := infoOf(row.compare[0])
		key := row.Labels.with("engine", "").String()
		line, ok := lines[key]
		if !ok {
			order = append(order, key)
			for _, k := range labels {
				line = append(line, orDash(row.Labels[k]))
			}
			line = append(line, info.title)
			line = append(line, slices.Repeat([]string{"-"}, len(engines))...)
		}
		line[len(labels)+1+slices.Index(engines, row.Labels["engine"])] = cell(row.Median, info.metric, info.format, info.scale)
		lines[key] = line
	}
	table := [][]string{slices.Concat(labels, []string{"unit"}, engines)}
	for _, key := range order {
		table = append(table, lines[key])
	}
	return table
}
