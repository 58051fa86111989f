package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// Recovery files leave 1/salvageFreeParts of their disk free.
	salvageFreeParts = 20
	// salvageDelay collects the losses of one event, so that each file is logged once.
	salvageDelay = 200 * time.Millisecond
	// maxPathDepth bounds the lookups for one logged path, and pathTimeout their time.
	maxPathDepth = 256
	pathTimeout  = 5 * time.Second
)

// salvage saves dirty data that can no longer be committed, and logs the paths of its files.
//
// A recovery file has the data at its original offsets. The file of the same name with ".ranges"
// has a line with the offset and length of each saved range.
type salvage struct {
	root string // Config.RecoveryDir
	log  *slog.Logger
	// link returns a committed name of an inode.
	link  func(context.Context, cfs.Ino) (cfs.Link, bool)
	added chan struct{}

	mu       sync.Mutex // after inode.mu
	session  cfs.SessionID
	dir      string // of that session's files
	unlogged map[cfs.Ino]lostFile
	names    map[cfs.Ino]cfs.Link // of inodes whose creation was lost
}

// lostFile summarizes the lost data of a file.
type lostFile struct {
	bytes          int
	savedAs        string
	cause, saveErr error
}

// add saves bytes of a file that were written in a session.
func (s *salvage) add(session cfs.SessionID, i cfs.Ino, off uint64, data []byte, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unlogged == nil {
		s.unlogged = map[cfs.Ino]lostFile{}
	}
	lost := s.unlogged[i]
	path, err := s.saveLocked(session, i, off, data)
	s.unlogged[i] = lostFile{lost.bytes + len(data), path, cause, cmp.Or(lost.saveErr, err)}
	ctxsync.Signal(s.added)
}

func (s *salvage) saveLocked(session cfs.SessionID, i cfs.Ino, off uint64, data []byte) (path string, err error) {
	if s.root == "" {
		return "", errors.New("no recovery directory is set")
	}
	if _, err := hostfs.Lstat(s.dir); err != nil || session > s.session {
		if err := hostfs.MkdirAll(s.root, 0o700); err != nil {
			return "", err
		}
		// A new directory is private even if the root is not.
		dir := filepath.Join(s.root, time.Now().UTC().Format("2006-01-02T150405.000000000Z"))
		if err := hostfs.Mkdir(dir, 0o700); err != nil {
			return "", err
		}
		s.session, s.dir = session, dir
	}
	if free, total, err := hostfs.Space(s.dir); err != nil || free < total/salvageFreeParts+uint64(len(data)) {
		return "", cmp.Or(err, fmt.Errorf("the disk of %s is nearly full", s.root))
	}
	path = filepath.Join(s.dir, fmt.Sprint(uint64(i)))
	if err := writeAt(path, int64(off), data); err != nil {
		return "", err
	}
	var end int64
	if info, err := hostfs.Stat(path + ".ranges"); err == nil {
		end = info.Size()
	}
	return path, writeAt(path+".ranges", end, fmt.Appendln(nil, off, len(data)))
}

func writeAt(path string, off int64, data []byte) error {
	f, err := hostfs.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, off)
	return errors.Join(err, f.Close())
}

func syncAll(paths ...string) error {
	for _, path := range paths {
		f, err := hostfs.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// noteName records the name of an inode that the cluster will never know.
func (s *salvage) noteName(i cfs.Ino, name cfs.Link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.names == nil || len(s.names) >= maxExclusive {
		s.names = map[cfs.Ino]cfs.Link{}
	}
	s.names[i] = name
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
	s.mu.Lock()
	losses := s.unlogged
	s.unlogged = nil
	s.mu.Unlock()
	for _, i := range slices.Sorted(maps.Keys(losses)) {
		lost := losses[i]
		log := s.log.With("path", s.path(ctx, i), "bytes", lost.bytes, "err", lost.cause)
		if lost.saveErr == nil {
			lost.saveErr = syncAll(lost.savedAs, lost.savedAs+".ranges", filepath.Dir(lost.savedAs), s.root)
		}
		if lost.saveErr != nil {
			log.Error("uncommitted data was lost", "not_saved", lost.saveErr)
		} else {
			log.Error("uncommitted data was moved to a recovery file", "recovery_file", lost.savedAs)
		}
	}
}

// path returns an inode's path in the cluster. An inode number replaces an unknown part.
func (s *salvage) path(ctx context.Context, i cfs.Ino) (path string) {
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	for depth := 0; i != cfs.RootIno; depth++ {
		s.mu.Lock()
		link, ok := s.names[i]
		s.mu.Unlock()
		if !ok {
			link, ok = s.link(ctx, i)
		}
		if !ok || depth == maxPathDepth {
			return fmt.Sprintf("(inode %d)%s", uint64(i), path)
		}
		i, path = link.Dir, "/"+link.Name+path
	}
	return path
}

// salvageRefused saves a write that the application has seen succeed, if it was refused because the
// session was lost. WritesLost reports it from then on.
func (n *inode) salvageRefused(from Origin, data []byte, off uint64, err error) {
	if !from.Deferred || !errors.Is(err, cfs.NoSession) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.errs.lost = loss{time.Now(), err}
	n.c.salvage.add(n.c.sessions.Current().Replaced, n.ino, off, data, err)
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
