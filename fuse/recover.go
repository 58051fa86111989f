package fuse

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// maxLossesNamed bounds the paths that a recovery looks up for its reports.
	maxLossesNamed = 1024
	// maxPathLookups bounds those in progress, and namingTimeout their total time.
	maxPathLookups = 64
	namingTimeout  = 3 * time.Second
)

// makeRecoverable starts the log if cfg asks for it. The server must not have started.
func (s *Server) makeRecoverable(cfg Config) {
	d, ok := s.transport.(*kernel.Dev)
	if !ok || !cfg.Recoverable || s.dev == "" || s.fs.foreignProc {
		return
	}
	dir := mountkeep.Dir(s.dev)
	var err error
	s.fs.handleLog, err = handover.CreateLog(dir, *s.baseState(d), s.populateLog)
	if err == nil {
		s.kept, err = d.KeeperFile()
	}
	if err != nil {
		s.log.Warn("the mount will not survive a crash of its daemon", "err", errors.Join(err, os.RemoveAll(dir)))
	}
}

// populateLog records the mount's current state in a new log.
func (s *Server) populateLog(l *handover.Log) {
	s.fs.ledger.SetJournal(l)
	if s.fs.guard.unknownPast {
		l.MarkUnknownPast()
	}
	for fh, h := range s.fs.files.all {
		var state handover.HandleFlags
		if h.isLost() {
			state |= handover.HandleLost
		}
		if h.lockLost {
			state |= handover.HandleLockLost
		}
		h.slot = l.AddHandle(fh, h.ino, h.flags, h.mode, state, h.opener)
		for o := range h.locks.all {
			h.locks.all[o] = l.AddHandleOwner(h.slot, fh, o.kind, o.owner)
		}
	}
	s.fs.pass.SetLog(l)
	s.client.RecordTo(l)
}

// Recoverable reports whether the mount outlives this process.
func (s *Server) Recoverable() bool { return s.kept != nil }

// Leave commits all dirty data and stops serving a recoverable mount. The caller must then exit,
// without closing the Server or its client. If Leave fails, Recover treats that as a crash.
func (s *Server) Leave(ctx context.Context) error {
	flushErr := cmp.Or(s.Flush(ctx), s.client.SyncAll(ctx))
	_, err := s.Suspend(ctx)
	if err != nil && flushErr != nil {
		// Closing the client discards the changes that the successor must report. A request that is
		// still served meanwhile finds no room in the log, and so cannot succeed without its commit.
		_ = s.fs.handleLog.Close()
		_ = s.client.Detach(ctx) // It writes the recovery files, and repeats flushErr.
	}
	if err := cmp.Or(flushErr, err); err != nil {
		return err
	}
	s.fs.handleLog.MarkCommitted()
	return nil
}

// Recover serves a mount whose daemon has exited. dev is its device number, and fd its connection
// from a keeper. cfg is as for Resume, but with a new session that has the old one's name. The
// error is of kind cfs.Invalid or cfs.Unsupported if another attempt cannot succeed.
//
// The mount keeps its locks unless the old session has expired. A handle that has lost writes or
// locks fails with EIO, and so do the calls that would vouch for a lost change.
func Recover(ctx context.Context, cfg Config, dev string, fd int) (*Server, error) {
	logged, err := handover.ReadLog(mountkeep.Dir(dev))
	if err != nil {
		return nil, err
	}
	s, err := newServer(&cfg, clientBackend(cfg.Client))
	if err != nil {
		return nil, err
	}
	// The old session's leases cover the kernel's caches until they expire.
	cachesExpire := time.Now().Add(kernelcache.MaxAttrTTL)
	r, err := logged.Recover(ctx, handover.Successor{Client: cfg.Client, Cache: cfg.Cache, EndSession: func() {
		time.Sleep(time.Until(cachesExpire))
		if err := cfg.Client.EndSession(ctx, logged.Session); err != nil {
			s.log.Debug("the previous daemon's session has ended, or will time out", "err", err)
		}
	}})
	if err != nil {
		return nil, err
	}
	s.point, s.dev = cfg.Mountpoint, dev
	d, err := kernel.Recover(s.successorConfig(cfg), s.fs, fd, r.DevState)
	if err != nil {
		return nil, err
	}
	for _, id := range r.UnusedBacking {
		_ = d.Conn().CloseBacking(id) // An earlier attempt may have closed it.
	}
	s.reportRecovery(ctx, cfg, r)
	s.continueWith(cfg, d, r.Mount, r.History)
	return s, nil
}

// reportRecovery reports the losses to the log, the cluster's events and the CSI driver.
func (s *Server) reportRecovery(ctx context.Context, cfg Config, r *handover.Recovery) {
	log := s.log.With("mountpoint", s.point)
	counts := []any{"open_files", len(r.Files), "failing", r.LostHandles}
	lost := slices.Concat(r.LostInodes, r.LostLocks)
	if len(lost) == 0 && !r.Unknown {
		if r.LostHandles > 0 {
			log.Warn("recovered the mount with all changes, but some open files fail with EIO", counts...)
		}
		return
	}
	paths := pathsBelow(ctx, cfg.Client, cmp.Or(cfg.Root, cfs.RootIno), lost[:min(len(lost), maxLossesNamed)])
	for i, p := range paths {
		if i >= len(r.LostInodes) {
			log.Error("a lock was lost: its user's changes fail until the descriptors that held it are closed", "path", p)
		} else {
			_, incomplete := s.fs.ledger.Incomplete(lost[i])
			log.Error("unsynced changes were lost", "path", p, "refused_until_rewritten", incomplete)
		}
	}
	if r.Unknown {
		log.Error("recovered the mount: changes that were not synced may be lost, also in closed files", counts...)
		cfg.Client.ReportRecovery(0, 0)
	} else {
		log.Error("recovered the mount with losses", append(counts, "inodes", len(r.LostInodes), "locks", len(r.LostLocks))...)
		cfg.Client.ReportRecovery(len(r.LostInodes), len(r.LostLocks))
	}
	if r.Unknown || len(paths) < len(lost) {
		paths = append(paths, mountkeep.UnknownPath)
	}
	if err := mountkeep.RecordLosses(s.dev, paths); err != nil {
		log.Warn("cannot record the losses for the CSI driver", "err", err)
	}
}

// pathsBelow returns the paths of inodes, starting at a directory. A path that is not known to be
// below it does not start with a slash.
func pathsBelow(ctx context.Context, c *client.Client, root cfs.Ino, inodes []cfs.Ino) []string {
	ctx, cancel := context.WithTimeout(ctx, namingTimeout)
	defer cancel()
	prefix, paths := strings.TrimSuffix(c.Path(ctx, root), "/")+"/", make([]string, len(inodes))
	var g errgroup.Group
	g.SetLimit(maxPathLookups)
	for n, i := range inodes {
		g.Go(func() error {
			full := c.Path(ctx, i)
			if rest, ok := strings.CutPrefix(full+"/", prefix); ok {
				paths[n] = path.Join("/", rest)
			} else {
				paths[n] = strings.TrimPrefix(full, "/")
			}
			return nil
		})
	}
	_ = g.Wait() // No lookup fails.
	return paths
}
