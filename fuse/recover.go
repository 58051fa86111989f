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
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// maxLossesNamed bounds the paths that a recovery looks up for its reports.
	maxLossesNamed = 1024
	// maxPathLookups bounds those in progress, and namingTimeout their total time.
	maxPathLookups = 64
	namingTimeout  = 3 * time.Second
	// inheritTimeout bounds the requests by which a new mount finds out what the last one has lost.
	inheritTimeout = time.Minute
)

// startLog starts the log of a recoverable mount, or else one that only passes losses to the next
// mount. The server must not have started.
func (s *Server) startLog(cfg Config) {
	var err error
	if d, ok := s.transport.(*kernel.Dev); ok && cfg.Recoverable && s.dev != "" && !s.fs.foreignProc {
		s.makeRecoverable(d)
	}
	switch {
	case s.fs.handleLog != nil:
		err = s.trail.Link(s.fs.handleLog)
	case s.trail != nil:
		s.fs.handleLog, err = s.trail.CreateLog(s.populateLog)
	}
	if err != nil {
		s.log.Warn("if this daemon crashes, a new mount will not know what it has lost", "err", err)
	}
}

func (s *Server) makeRecoverable(d *kernel.Dev) {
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

// openTrail sets s.trail, unless the mount can lose nothing.
func (s *Server) openTrail(cfg Config) {
	if cfg.LossDir != "" && cfg.Client != nil && !cfg.ReadOnly {
		s.trail = handover.NewTrail(cfg.LossDir, s.point, mountctl.FSID(cfg.Client.ClusterID(), cfg.Client.ClusterIdentity()))
	}
}

// inheritLosses enters what the earlier mounts at this mount point have lost into the ledger.
func (s *Server) inheritLosses(cfg Config) error {
	logs, err := s.trail.Abandoned(s.fs.threads.Dying)
	if err != nil {
		s.log.Error("an earlier daemon of this mount has exited: changes that were not synced may be lost", "err", err)
		cfg.Client.ReportRecovery(0, 0)
	}
	ctx, cancel := context.WithTimeout(context.Background(), inheritTimeout)
	defer cancel()
	for _, logged := range logs {
		lost, err := logged.Inherit(ctx, cfg.Client, handover.Predecessor{
			EndSession: func() { s.endSession(ctx, logged.Session) },
			IsUnmapped: newMappingSurvey(s.fs, logged.Device()).rulesOut,
		})
		if err != nil {
			return cfs.Errorf("", cfs.KindOf(err), "find out what the mount's previous daemon has lost: %w", err)
		}
		s.reportLosses(ctx, cfg, "the previous mount has ended", lost, nil)
	}
	return nil
}

func (s *Server) endSession(ctx context.Context, id cfs.SessionID) {
	if err := s.client.EndSession(ctx, id); err != nil {
		s.log.Debug("the previous daemon's session has ended, or will time out", "err", err)
	}
}

// populateLog records the mount's current state in a new log.
func (s *Server) populateLog(l *handover.Log) {
	l.SetDevice(s.dev)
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
	defer s.fs.syncs.close()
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
	began := time.Now()
	cachesExpire := began.Add(kernelcache.MaxAttrTTL)
	r, err := logged.Recover(ctx, handover.Successor{Client: cfg.Client, Cache: cfg.Cache, EndSession: func() {
		time.Sleep(time.Until(cachesExpire))
		s.endSession(ctx, logged.Session)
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
	s.openTrail(cfg)
	// The old daemon's log is there too. This daemon has read it already, and only replaces it.
	_, _ = s.trail.Abandoned(s.fs.threads.Dying)
	s.fs.waits.noteRecovery(began, d.InBacklog)
	s.continueWith(cfg, d, r.Mount, r.History)
	return s, nil
}

// reportRecovery reports the losses to the log, the cluster's events and the CSI driver.
func (s *Server) reportRecovery(ctx context.Context, cfg Config, r *handover.Recovery) {
	if r.LostHandles > 0 {
		s.log.Warn("recovered the mount, but some open files fail with EIO", "mountpoint", s.point, "open_files", len(r.Files), "failing", r.LostHandles)
	}
	if paths := s.reportLosses(ctx, cfg, "recovered the mount", r.Losses, r.LostLocks); len(paths) > 0 {
		if err := mountkeep.RecordLosses(s.dev, paths); err != nil {
			s.log.Warn("cannot record the losses for the CSI driver", "mountpoint", s.point, "err", err)
		}
	}
}

// reportLosses reports what a daemon has lost to the log and the cluster's events, and lists it for
// "cfs losses". It returns the paths below the mount's root.
func (s *Server) reportLosses(ctx context.Context, cfg Config, event string, lost handover.Losses, lostLocks []cfs.Ino) (paths []string) {
	ctx, cancel := context.WithTimeout(ctx, namingTimeout)
	defer cancel()
	log, ledger := s.log.With("mountpoint", s.point), s.fs.ledger
	defer s.reportMappable(ctx, cfg, lost.Mappable) // Certain losses have the time first.
	// The log has no paths, so the files of earlier losses need theirs again too.
	current := slices.Concat(lostLocks, lost.LostInodes)
	inodes := slices.Concat(current, ledger.Files(cfs.AnyUser))
	if len(inodes) == 0 && !lost.Unknown {
		return nil
	}
	root := cfg.Client.Path(ctx, cmp.Or(cfg.Root, cfs.RootIno))
	for n, full := range pathsOf(ctx, cfg.Client, inodes[:min(len(inodes), maxLossesNamed)]) {
		i, p := inodes[n], pathBelow(root, full)
		if n < len(lostLocks) {
			log.Error("a lock was lost: its user's changes fail until the descriptors that held it are closed", "path", p)
		} else {
			ledger.AddNote(loss.Note{Ino: i, Path: loss.Path(full)})
		}
		if n >= len(lostLocks) && n < len(current) {
			_, incomplete := ledger.Incomplete(i)
			log.Error("unsynced changes were lost", "path", p, "refused_until_rewritten", incomplete)
		}
		if n < len(current) {
			paths = append(paths, p)
		}
	}
	switch {
	case lost.Unknown:
		log.Error(event + ": changes that were not synced may be lost, also in closed files")
		cfg.Client.ReportRecovery(0, 0)
	case len(current) > 0:
		log.Error(event+" with losses", "inodes", len(lost.LostInodes), "locks", len(lostLocks))
		cfg.Client.ReportRecovery(len(lost.LostInodes), len(lostLocks))
	}
	if lost.Unknown || len(paths) < len(current) {
		paths = append(paths, mountkeep.UnknownPath)
	}
	return paths
}

// pathsOf returns the paths of inodes in the cluster; see client.Client.Path.
func pathsOf(ctx context.Context, c *client.Client, inodes []cfs.Ino) []string {
	paths := make([]string, len(inodes))
	var g errgroup.Group
	g.SetLimit(maxPathLookups)
	for n, i := range inodes {
		g.Go(func() error {
			paths[n] = c.Path(ctx, i)
			return nil
		})
	}
	_ = g.Wait() // No lookup fails.
	return paths
}

// pathBelow returns a path in the cluster as one that starts at the directory root. If it is not
// known to be below that, the result does not start with a slash.
func pathBelow(root, full string) string {
	if rest, ok := strings.CutPrefix(full+"/", strings.TrimSuffix(root, "/")+"/"); ok {
		return path.Join("/", rest)
	}
	return strings.TrimPrefix(full, "/")
}

// reportMappable logs and lists the files that may have lost stores through a mapping.
func (s *Server) reportMappable(ctx context.Context, cfg Config, files []cfs.Ino) {
	if len(files) == 0 {
		return
	}
	root := cfg.Client.Path(ctx, cmp.Or(cfg.Root, cfs.RootIno))
	for n, full := range pathsOf(ctx, cfg.Client, files[:min(len(files), maxLossesNamed)]) {
		s.fs.ledger.AddNote(loss.Note{Ino: files[n], Path: loss.Path(full), OnlyIfMapped: true})
		s.log.Warn("unsynced stores were lost if the file was mapped", "mountpoint", s.point, "path", pathBelow(root, full))
	}
}
