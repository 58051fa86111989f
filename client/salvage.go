package client

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/loss"
)

const (
	// salvageDelay collects the losses of one incident, so that each file is logged once.
	salvageDelay = 200 * time.Millisecond
	// maxPathDepth bounds the lookups for one path, and pathTimeout their time.
	maxPathDepth = 256
	pathTimeout  = 5 * time.Second
)

// salvage handles the changes that can no longer be committed. It saves their data in recovery
// files, logs their paths, and reports them to the cluster.
type salvage struct {
	log    *slog.Logger
	ledger *loss.Ledger
	// link returns a committed name of an inode.
	link    func(context.Context, cfs.Ino) (cfs.Link, bool)
	added   chan struct{}
	logging chanlock.Mutex // held by logLosses
	report  lossReport

	mu       sync.Mutex // after inode.mu
	files    recoveryFiles
	unlogged map[cfs.Ino]lostFile
	changes  []lostChange // unlogged
	// names are those by which this client knows inodes that the cluster may not have.
	names map[cfs.Ino]cfs.Link
}

// lostFile summarizes the lost data and attributes of a file.
type lostFile struct {
	bytes          int
	savedAs        string
	cause, saveErr error
}

// lostChange is a lost change to a directory, or to the entry Name of it.
type lostChange struct {
	cfs.Link
	kind  cfs.OpKind
	by    loss.Writer
	cause error
}

// begin starts an incident, which gets its own recovery directory. If continued is set, it follows
// a replay, which has recorded names that the cache has since dropped.
func (s *salvage) begin(names map[cfs.Ino]cfs.Link, continued bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unlogged) == 0 && len(s.changes) == 0 {
		if s.files.dir = ""; !continued {
			s.names = nil
		}
	}
	for i, l := range names {
		s.nameLocked(i, l)
	}
}

func (s *salvage) nameLocked(i cfs.Ino, name cfs.Link) {
	if s.names == nil || len(s.names) >= 2*maxExclusive {
		s.names = map[cfs.Ino]cfs.Link{}
	}
	s.names[i] = name
}

// add saves bytes of a file. Without any, it records that attribute changes are lost.
func (s *salvage) add(i cfs.Ino, off uint64, data []byte, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unlogged == nil {
		s.unlogged = map[cfs.Ino]lostFile{}
	}
	lost := s.unlogged[i]
	if lost.cause = cause; len(data) > 0 {
		path, err := s.files.save(i, off, data)
		lost = lostFile{lost.bytes + len(data), cmp.Or(path, lost.savedAs), cause, cmp.Or(lost.saveErr, err)}
	}
	s.unlogged[i] = lost
	ctxsync.Signal(s.added)
}

// noteChange records a queued operation that will never be committed.
func (s *salvage) noteChange(op *cfs.Op, by loss.Writer, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := cfs.Link{Dir: cmp.Or(op.NewDir, op.Dir, op.Ino), Name: cmp.Or(op.NewName, op.Name)}
	if _, known := s.names[op.Ino]; op.Kind == cfs.OpCreate && !known {
		s.nameLocked(op.Ino, at)
	}
	s.changes = append(s.changes, lostChange{at, op.Kind, by, cause})
	ctxsync.Signal(s.added)
}

// run logs losses until ctx ends.
func (s *salvage) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.added:
			ctxtime.Sleep(ctx, salvageDelay)
			s.logLosses(ctx)
		}
	}
}

func (s *salvage) logLosses(ctx context.Context) {
	s.logging.Lock()
	defer s.logging.Unlock()
	s.mu.Lock()
	files, changes := s.unlogged, s.changes
	s.unlogged, s.changes = nil, nil
	paths := pathFinder{link: s.link, known: maps.Clone(s.names)}
	s.mu.Unlock()
	var losses []reportedLoss
	for _, i := range slices.Sorted(maps.Keys(files)) {
		losses = append(losses, s.logFile(i, files[i], paths.path(ctx, i)))
	}
	for _, c := range changes {
		path := paths.path(ctx, c.Dir)
		if c.Name != "" {
			path += "/" + c.Name
		}
		s.log.Error("a directory change was lost", "path", cmp.Or(path, "/"), "op", c.kind.String(), "err", c.cause)
		s.note(loss.Note{Path: loss.Path(cmp.Or(path, "/")), Writers: []loss.Writer{c.by}})
		losses = append(losses, reportedLoss{path: cmp.Or(path, "/"), cause: c.cause})
	}
	s.report.add(losses)
}

func (s *salvage) logFile(i cfs.Ino, lost lostFile, path string) reportedLoss {
	log := s.log.With("path", path, "bytes", lost.bytes, "err", lost.cause)
	if lost.savedAs != "" {
		s.mu.Lock()
		lost.savedAs = s.files.place(i, lost.savedAs, path)
		s.mu.Unlock()
		lost.saveErr = cmp.Or(lost.saveErr, syncRecoveryFile(s.files.root, lost.savedAs))
	}
	note := loss.Note{Ino: i, Path: loss.Path(path)}
	if lost.saveErr == nil {
		note.Copy = loss.Path(lost.savedAs)
	}
	s.note(note)
	switch {
	case lost.bytes == 0:
		log.Error("uncommitted attribute changes were lost")
	case lost.saveErr != nil:
		log.Error("uncommitted data was lost", "not_saved", lost.saveErr)
	default:
		log.Error("uncommitted data was moved to a recovery file", "recovery_file", lost.savedAs)
		return reportedLoss{path, lost.cause, s.files.root}
	}
	return reportedLoss{path: path, cause: lost.cause}
}

// note lists a lost change in the ledger, if the front end can show the list.
func (s *salvage) note(n loss.Note) {
	if s.ledger.Policy() == loss.StopJobs {
		s.ledger.AddNote(n)
	}
}

// path returns an inode's path; see pathFinder.
func (s *salvage) path(ctx context.Context, i cfs.Ino) string {
	return (&pathFinder{link: s.link}).path(ctx, i)
}

// pathFinder finds the paths of inodes in the cluster, and asks for each name once.
type pathFinder struct {
	link  func(context.Context, cfs.Ino) (cfs.Link, bool)
	known map[cfs.Ino]cfs.Link
	// unreachable is set after a timeout, so that thousands of files do not each wait for one.
	unreachable bool
}

// path is empty for the root. An inode number replaces an unknown start.
func (p *pathFinder) path(ctx context.Context, i cfs.Ino) (path string) {
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	if p.known == nil {
		p.known = map[cfs.Ino]cfs.Link{}
	}
	for depth := 0; i != cfs.RootIno; depth++ {
		link, ok := p.known[i]
		if !ok && !p.unreachable {
			link, ok = p.link(ctx, i)
			p.unreachable = ctx.Err() != nil
		}
		if !ok || depth == maxPathDepth {
			return numberedName(i) + path
		}
		p.known[i] = link
		i, path = link.Dir, "/"+link.Name+path
	}
	return path
}

// noteRead records that the front end reads a range of a file, which may replace pages whose stores
// were refused.
func (s *salvage) noteRead(i cfs.Ino, r byteRange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files.noteRead(i, r)
}

// firstLink returns one name of an inode, if the leader tells it.
func (c *Client) firstLink(ctx context.Context, i cfs.Ino) (cfs.Link, bool) {
	if l, ok := c.standIns.Load().Link(i); ok {
		return l, true
	}
	if c.maps.Current().Level < cfs.LevelSuspension { // An older server denies the query.
		return cfs.Link{}, false
	}
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryInodes, Inos: []cfs.Ino{i}})
	if err != nil || len(a.Inodes) == 0 || len(a.Inodes[0].Links) == 0 {
		return cfs.Link{}, false
	}
	return a.Inodes[0].Links[0], true
}
