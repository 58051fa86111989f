package fuse

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// Each recovery starts a new generation of handle numbers at this bit.
	generationShift = 44
	// maxReopening bounds the files that a recovery opens at once.
	maxReopening = 64
	// lostOpenedNS marks the clientRecord of a lost handle.
	lostOpenedNS = -1
)

var errHandleLost = cfs.Errorf("", cfs.IO, "the mount's previous daemon exited with this handle's writes or locks")

// lostFile stands in for the file of a handle that fails every request but its release.
type lostFile struct {
	file
	ino cfs.Ino
}

// Close implements file.
func (lostFile) Close(context.Context) error { return nil }

func (h *openFile) isLost() bool {
	_, lost := h.file.(lostFile)
	return lost
}

// predates reports whether a number was given out before the last recovery.
func (h *handles[T]) predates(fh uint64) bool {
	return fh>>generationShift < h.last.Load()>>generationShift
}

// makeRecoverable starts the handle log if cfg asks for it. The server must not have started.
func (s *Server) makeRecoverable(cfg Config) {
	d, ok := s.transport.(*kernel.Dev)
	if !ok || !cfg.Recoverable || s.dev == "" || s.fs.foreignProc {
		return
	}
	dir := mountkeep.Dir(s.dev)
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		s.fs.handleLog, err = createHandleLog(dir, s.fs, s.baseState(d), s.client.Session())
	}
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
	return s.fs.handleLog.markCommitted()
}

// Recover serves a mount whose daemon has exited. dev is its device number, and fd its connection
// from a keeper. cfg is as for Resume, but with a new session. The error is of kind cfs.Invalid or
// cfs.Unsupported if another attempt cannot succeed.
//
// A handle that may have lost writes or locks fails with EIO. The others keep working.
func Recover(ctx context.Context, cfg Config, dev string, fd int) (*Server, error) {
	raw, err := os.ReadFile(filepath.Join(mountkeep.Dir(dev), handleLogName))
	if err != nil {
		return nil, cfs.E("", cfs.Invalid, err)
	}
	logged, err := decodeHandleLog(raw)
	if err != nil {
		return nil, err
	}
	s, err := newServer(&cfg, clientBackend(cfg.Client))
	if err != nil {
		return nil, err
	}
	time.Sleep(maxKernelTTL) // The old session's leases cover the kernel's caches until they expire.
	if err := cfg.Client.EndSession(ctx, cfs.SessionID(logged.header.ID)); err != nil {
		s.log.Debug("the previous daemon's session has ended, or will time out", "err", err)
	}
	state := logged.base
	state.LastFile = (state.LastFile>>generationShift + 1) << generationShift
	state.LastDir = state.LastFile
	pinFiles, unused := logged.recoverPins(s.fs.pass)
	files, lost, err := logged.recoverHandles(ctx, s.fs.inodes)
	if err != nil {
		return nil, err
	}
	s.point, s.dev = cfg.Mountpoint, dev
	d, err := kernel.Recover(s.kernelConfig(cfg), s.fs, fd, state.DevState)
	if err != nil {
		return nil, err
	}
	for _, id := range unused {
		_ = d.Conn().CloseBacking(id) // An earlier attempt may have closed it.
	}
	log := s.log.With("mountpoint", s.point, "open_files", len(state.files), "failing", lost)
	if !logged.header.Marked {
		log.Error("recovered the mount: changes that were not synced may be lost, also in closed files")
		if err := mountkeep.RecordCrash(dev); err != nil {
			s.log.Warn("cannot record the crash", "err", err)
		}
	} else if lost > 0 {
		log.Warn("recovered the mount with all changes, but some open files fail with EIO")
	}
	s.continueWith(cfg, d, state, files, pinFiles)
	return s, nil
}

// recoverPins adds to the base state the pins whose files are unchanged in the cache. It returns
// those files, and the backing IDs of the other pins. p may be nil.
func (l loggedState) recoverPins(p *passthrough) (files []*os.File, unused []int32) {
	seen := map[cfs.Ino]bool{}
	for _, slot := range l.slots {
		if slot.Kind != slotPin || p == nil || seen[slot.Ino] {
			continue
		}
		seen[slot.Ino] = true
		if f, key := p.cache.Find(slot.Ino, slot.ID); f != nil {
			files, l.base.pins = append(files, f), append(l.base.pins, pinRecord{Key: key, BackingID: int32(slot.Arg)})
		} else {
			unused = append(unused, int32(slot.Arg))
		}
	}
	return files, unused
}

// recoverHandles adds the handles to the base state, and returns their files as Server.reopen does.
func (l loggedState) recoverHandles(ctx context.Context, from inodes) (files []file, lost int64, _ error) {
	pinned := map[cfs.Ino]bool{}
	for _, p := range l.base.pins {
		pinned[p.Key.Ino] = true
	}
	slots := slices.DeleteFunc(slices.Clone(l.slots), func(s logSlot) bool { return s.Kind != slotHandle })
	files = make([]file, 2*len(slots)+len(l.base.pins))
	var reopened atomic.Int64
	var g errgroup.Group
	g.SetLimit(maxReopening)
	for i, slot := range slots {
		now, passed := time.Now().UnixNano(), slot.Mode >= ioPassed
		r := fileRecord{Handle: slot.ID, File: clientRecord{Ino: slot.Ino}, OpenedNS: now, NamesNS: now, Flags: slot.Arg, Mode: slot.Mode}
		if r.Write = slot.Arg&unix.O_ACCMODE != unix.O_RDONLY; passed && !pinned[slot.Ino] {
			r.Mode = ioCached // This keeps the inode from being pinned to another file.
		}
		l.base.files, files[2*i] = append(l.base.files, r), lostFile{ino: slot.Ino}
		if slot.Marked || r.Write && (passed || !l.header.Marked) {
			continue
		}
		g.Go(func() error {
			if f, err := from.Open(ctx, slot.Ino, int(slot.Arg)); err == nil { // It may have been deleted.
				files[2*i] = f
				reopened.Add(1)
			}
			return ctx.Err()
		})
	}
	err := g.Wait()
	return files, int64(len(slots)) - reopened.Load(), err
}
