package perf

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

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

	// MinTime is the time for which a workload is repeated in each round. If it is 0, a workload
	// runs once.
	MinTime Duration
	// Settle limits the wait for an idle machine before each workload. If it is 0, none waits.
	Settle Duration
	// DropCaches drops all caches of the machine before each cold read, and makes the final sync of
	// a write cover all file systems. It requires root, and slows the machine's other users.
	DropCaches bool

	// SecondMounts show the directories of the Peers of the same names through other mounts. A
	// name is repeated for each further mount. Only those peers run the jobs, whose rows also have
	// the label job.
	SecondMounts []Peer
	JobScale     float64 // factor for the number of operations in a job; required with SecondMounts
	// Jobs, if set, names the jobs and the groups of workloads on one mount that run. "all" selects
	// the jobs that run by default.
	Jobs []string
}

// The groups of workloads on one mount, for PeersConfig.Jobs.
const (
	largeJobs     = "large"
	nameJobs      = "names"
	treeJobs      = "tree"
	warmJobs      = "warm"
	overwriteJobs = "random-writes"
)

var oneMountJobs = []string{largeJobs, nameJobs, treeJobs, warmJobs, overwriteJobs}

// selects reports whether any of the groups runs.
func (c *PeersConfig) selects(groups ...string) bool {
	return len(c.Jobs) == 0 || slices.ContainsFunc(groups, func(name string) bool { return slices.Contains(c.Jobs, name) })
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
	if c.MinTime < 0 || c.MinTime > Duration(time.Hour) {
		return cfs.Errorf("--min-time", cfs.Usage, "invalid duration %s: want 0 to 1h", time.Duration(c.MinTime))
	}
	if c.Settle < 0 {
		return cfs.Errorf("--settle", cfs.Usage, "invalid duration %s: must not be negative", time.Duration(c.Settle))
	}
	return checkTimedRounds(c.Rounds, c.Runtime)
}

// peerBench is a PeersConfig at work.
type peerBench struct {
	cfg     *PeersConfig
	rep     *Report
	fio     string // the program
	scratch string // ours
	peers   []*peerMounts
	host    *peerHost
	expiry  time.Duration // the pause before each run of a spaced step
	tree    *sourceTree   // nil where there is none
}

// BenchPeers does the same work in each of the directories, in turns: a large file, small
// files and their names, and what a person does with a source tree. Rows have the labels
// op and engine (the directory's name), and depth and bs where they apply. What the machine
// lacks is left out, and what fails in a directory has no figure there: notes say so.
func BenchPeers(ctx context.Context, cfg PeersConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	host, err := newPeerHost("/proc", cfg.DropCaches)
	if err != nil {
		return nil, err
	}
	b := &peerBench{cfg: &cfg, rep: newReport("peers", ""), host: host, expiry: cacheExpiry}
	return b.run(ctx)
}

func (b *peerBench) run(ctx context.Context) (rep *Report, err error) {
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := b.open(ctx); err != nil {
		return nil, err
	}
	var first, last []sequenceTurn
	for _, seq := range b.sequences() {
		if seq.last {
			last = append(last, b.turns(&seq)...)
		} else {
			first = append(first, b.turns(&seq)...)
		}
	}
	for _, turns := range [][]sequenceTurn{first, last} {
		for round := range b.cfg.Rounds {
			if err := b.takeTurns(ctx, turns, round); err != nil {
				return nil, err
			}
		}
	}
	return b.rep.finish(), nil
}

// open makes our directories, and finds out what there is to work with.
func (b *peerBench) open(ctx context.Context) error {
	if err := b.openPeers(); err != nil {
		return err
	}
	if b.cfg.DropCaches {
		b.rep.note("cold reads drop all caches of the kernel, but not those of a file system's own processes")
	} else {
		b.rep.note("cold reads drop only the file's own pages: a local server's cache may serve them (see --drop-caches)")
	}
	if err := b.findOtherMounts(ctx); err != nil {
		return err
	}
	if _, err := b.host.counters(); err != nil {
		b.rep.note("not counting the disks' bytes, and not waiting for an idle machine: %v", err)
		b.cfg.Settle = 0
	}
	if b.cfg.Settle > 0 {
		if err := b.host.measureBaseline(ctx); err != nil {
			return err
		}
	}
	var err error
	if b.fio, err = rawdisk.FindFio(); err != nil && b.cfg.selects(largeJobs, overwriteJobs) {
		b.rep.note("skipping direct random reads and writes: %v", err)
	}
	if !b.cfg.selects(treeJobs, warmJobs) {
		return nil
	}
	if b.scratch, err = benchutil.TempDir(b.cfg.Scratch); err != nil {
		return err
	}
	if b.tree, err = b.prepareTree(ctx); err != nil {
		if ctx.Err() != nil || b.cfg.Tree != "" {
			return err
		}
		b.rep.note("skipping the source tree workloads: %v", err)
	}
	return nil
}

// openPeers creates a directory in each peer.
func (b *peerBench) openPeers() error {
	var where []string
	for _, p := range b.cfg.Peers {
		if err := benchutil.CheckSpace("--file", p.Dir, int64(b.cfg.FileBytes)); err != nil && b.cfg.selects(largeJobs, overwriteJobs) {
			return err
		}
		path, err := os.MkdirTemp(p.Dir, "cfs-perf-")
		if err == nil {
			path, err = filepath.Abs(path)
		}
		if err == nil {
			peer := &peerMounts{name: p.Name}
			b.peers = append(b.peers, peer)
			err = peer.addMount(path)
		}
		if err != nil {
			return cfs.E("create a directory in "+p.Name, cfs.KindOf(err), err)
		}
		where = append(where, p.Name+" at "+p.Dir)
	}
	b.rep.Device = strings.Join(where, ", ")
	return nil
}

func (b *peerBench) close() error {
	var err error
	for _, p := range b.peers {
		err = errors.Join(err, os.RemoveAll(p.roots[0]))
	}
	if b.scratch != "" {
		err = errors.Join(err, os.RemoveAll(b.scratch))
	}
	return err
}

// sequences returns the selected workloads.
func (b *peerBench) sequences() []peerSequence {
	all := slices.Concat([]peerSequence{b.largeSequence()}, b.nameSequences(), b.overwriteSequences())
	if b.tree != nil {
		all = slices.Concat(all, []peerSequence{b.tree.sequence()}, b.tree.warmSequences())
	}
	all = slices.DeleteFunc(all, func(s peerSequence) bool { return !b.cfg.selects(s.name) })
	return append(all, b.cfg.jobSequences()...)
}

// sequenceTurn is a sequence in one peer, with a row for each step.
type sequenceTurn struct {
	seq  *peerSequence
	peer *peerMounts
	rows []*Row
}

// turns adds the rows of a sequence, for each peer that can run it. Ratios are to the first.
func (b *peerBench) turns(seq *peerSequence) (turns []sequenceTurn) {
	for _, peer := range b.peers {
		if !seq.shared || len(peer.roots) > 1 {
			turns = append(turns, sequenceTurn{seq: seq, peer: peer})
		}
	}
	for _, step := range seq.steps {
		var base *Row
		for i, t := range turns {
			row := b.rep.row(step.labels.with("engine", t.peer.name), base)
			row.compare = []Metric{step.metric}
			turns[i].rows = append(t.rows, row)
			base = cmp.Or(base, row)
		}
	}
	return turns
}

// takeTurns adds one round to the rows of the turns.
func (b *peerBench) takeTurns(ctx context.Context, turns []sequenceTurn, round int) error {
	for _, t := range turns {
		values, err := b.runSequence(ctx, t.seq, t.peer, round)
		if err != nil {
			return err
		}
		for i, row := range t.rows {
			row.Rounds = append(row.Rounds, values[i])
		}
	}
	return nil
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
