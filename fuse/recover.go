package fuse

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

var errHandleLost = cfs.Errorf("", cfs.IO, "the mount's previous daemon exited with this handle's writes or locks")

// lostFile stands in for the file of a handle that fails every request but its release.
type lostFile struct{ file }

// Close implements file.
func (lostFile) Close(context.Context) error { return nil }

func (h *openFile) isLost() bool {
	_, lost := h.file.(lostFile)
	return lost
}

// makeRecoverable starts the handle log if cfg asks for it. The server must not have started.
func (s *Server) makeRecoverable(cfg Config) {
	d, ok := s.transport.(*kernel.Dev)
	if !ok || !cfg.Recoverable || s.dev == "" || s.fs.foreignProc {
		return
	}
	dir := mountkeep.Dir(s.dev)
	var err error
	s.fs.handleLog, err = handover.CreateLog(dir, *s.baseState(d), s.client.Session(), func(l *handover.Log) {
		s.fs.files.each(func(fh uint64, h *openFile) {
			if h.slot = l.AddHandle(fh, h.ino, h.flags, h.mode); h.locks.any() || h.isLost() {
				l.MarkUnrecoverable(h.slot)
			}
		})
		s.fs.pass.SetLog(l)
	})
	if err == nil {
		s.kept, err = d.KeeperFile()
	}
	if err != nil {
		s.log.Warn("the mount will not survive a crash of its daemon", "err", errors.Join(err, os.RemoveAll(dir)))
	}
}

// Recoverable reports whether the mount outlives this process.
func (s *Server) Recoverable() bool { return s.kept != nil }

// Leave commits all dirty data and stops serving a recoverable mount. The caller must then exit,
// without closing the Server or its client. If Leave fails, Recover treats that as a crash.
func (s *Server) Leave(ctx context.Context) error {
	flushErr := cmp.Or(s.Flush(ctx), s.client.SyncAll(ctx))
	_, err := s.Suspend(ctx)
	if err != nil && flushErr != nil {
		_ = s.client.Close(ctx) // It writes the recovery files, and repeats flushErr.
	}
	if err := cmp.Or(flushErr, err); err != nil {
		return err
	}
	return s.fs.handleLog.MarkCommitted()
}

// Recover serves a mount whose daemon has exited. dev is its device number, and fd its connection
// from a keeper. cfg is as for Resume, but with a new session. The error is of kind cfs.Invalid or
// cfs.Unsupported if another attempt cannot succeed.
//
// A handle that may have lost writes or locks fails with EIO. The others keep working.
func Recover(ctx context.Context, cfg Config, dev string, fd int) (*Server, error) {
	logged, err := handover.ReadLog(mountkeep.Dir(dev))
	if err != nil {
		return nil, err
	}
	s, err := newServer(&cfg, clientBackend(cfg.Client))
	if err != nil {
		return nil, err
	}
	time.Sleep(maxKernelTTL) // The old session's leases cover the kernel's caches until they expire.
	if err := cfg.Client.EndSession(ctx, logged.Session); err != nil {
		s.log.Debug("the previous daemon's session has ended, or will time out", "err", err)
	}
	r, err := logged.Recover(ctx, cfg.Client, cfg.Cache)
	if err != nil {
		return nil, err
	}
	s.point, s.dev = cfg.Mountpoint, dev
	d, err := kernel.Recover(s.kernelConfig(cfg), s.fs, fd, r.DevState)
	if err != nil {
		return nil, err
	}
	for _, id := range r.UnusedBacking {
		_ = d.Conn().CloseBacking(id) // An earlier attempt may have closed it.
	}
	log := s.log.With("mountpoint", s.point, "open_files", len(r.Files), "failing", r.Lost)
	if !logged.Committed {
		log.Error("recovered the mount: changes that were not synced may be lost, also in closed files")
		if err := mountkeep.RecordCrash(dev); err != nil {
			s.log.Warn("cannot record the crash", "err", err)
		}
	} else if r.Lost > 0 {
		log.Warn("recovered the mount with all changes, but some open files fail with EIO")
	}
	s.continueWith(cfg, d, r.Mount)
	return s, nil
}
