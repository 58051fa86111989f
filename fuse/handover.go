package fuse

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// Handover is a suspended mount. It may be sent to another process, and resumed once.
type Handover struct {
	// State describes the open files, the open directories and the lock requests without a reply.
	State []byte
	// Client is the value for client.Config.Resume.
	Client []byte
	// Files are the connection to the kernel and the passthrough files. Programs that use the mount
	// wait as long as any process has the connection open.
	Files []*os.File
}

// CanSuspend returns nil if the mount's transport supports Suspend, and cfs.Unsupported otherwise.
func (s *Server) CanSuspend() error {
	if _, ok := s.transport.(*kernel.Dev); !ok {
		return cfs.Errorf("", cfs.Unsupported, "the mount uses FUSE over io_uring, "+
			"whose queue entries the kernel can neither move to another process nor drain")
	}
	return nil
}

// Suspend stops serving the mount and suspends its client, so that Resume can continue both. The
// mount stays in place, and requests wait in the kernel. Afterwards Done is closed, and the caller
// must close the Server and Config.Cache, but not the client.
//
// If Suspend returns an error, the mount is still served. It must not run concurrently with Unmount
// or Close.
func (s *Server) Suspend(ctx context.Context) (*Handover, error) {
	if err := s.CanSuspend(); err != nil {
		return nil, err
	}
	// Commit dirty data while programs still run. Unlike Flush, SyncAll leaves write-back errors
	// unreported.
	if err := s.client.SyncAll(ctx); err != nil && ctx.Err() != nil {
		return nil, cfs.E("commit dirty data", cfs.KindOf(err), err)
	}
	// A commit for sync(2) needs requests to be served, and must not push files that have moved.
	if err := s.fs.syncs.pause(ctx); err != nil {
		return nil, cfs.E("wait for sync(2)", cfs.KindOf(err), err)
	}
	d := s.transport.(*kernel.Dev)
	if err := d.Pause(ctx); err != nil {
		s.fs.syncs.resume()
		return nil, err
	}
	h, err := s.suspendPaused(ctx, d)
	if err != nil {
		s.fs.caches.paused.Store(false)
		d.Unpause()
		s.fs.syncs.resume()
		return nil, err
	}
	s.suspended = true
	d.Release()
	<-s.done
	return h, nil
}

func (s *Server) suspendPaused(ctx context.Context, d *kernel.Dev) (_ *Handover, err error) {
	fs := s.fs
	frozen, err := fs.pass.Freeze(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			frozen.Thaw()
		}
	}()
	state := s.save(d)
	frozen.Save(state)
	h := &Handover{State: state.Encode()}
	if _, err := handover.Decode(h.State); err != nil { // It may exceed a limit.
		return nil, err
	}
	conn, err := d.File()
	if err != nil {
		return nil, err
	}
	fs.caches.pause()
	if h.Client, err = s.client.Suspend(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	h.Files = append([]*os.File{conn}, frozen.Release()...)
	return h, nil
}

// baseState returns the state of the mount without its handles.
func (s *Server) baseState(d *kernel.Dev) *handover.State {
	fs := s.fs
	state := &handover.State{DevState: d.State()}
	state.LastFile, state.LastDir = fs.files.last.Load(), fs.dirs.last.Load()
	_, _ = fmt.Sscanf(s.dev, "%d:%d", &state.DevMajor, &state.DevMinor) // 0:0 if it is unknown
	return state
}

// save returns the state of a paused mount without its pins.
func (s *Server) save(d *kernel.Dev) *handover.State {
	fs, state := s.fs, s.baseState(d)
	for fh, h := range fs.files.all {
		_, unlocking := fs.unlocking.of[h.ino][h]
		r := handover.File{
			Handle: fh, File: handover.ClientFileOf(h.file), Other: handover.ClientFileOf(h.other), Flags: h.flags,
			OpenedNS: handover.UnixNS(h.opened), NamesNS: handover.UnixNS(h.names.until), Owners: uint32(len(h.locks.all)),
			Mode: h.mode, Write: h.writes(), Unlocking: unlocking,
		}
		if h.isLost() {
			r.File = handover.LostFile(h.ino)
		}
		state.Files = append(state.Files, r)
		for o := range h.locks.all {
			state.Owners = append(state.Owners, handover.Owner{Owner: o.owner, Flock: o.kind == cfs.LockFlock})
		}
	}
	for fh, dir := range fs.dirs.all {
		state.Dirs = append(state.Dirs, handover.Dir{Handle: fh, Ino: dir.ino, NamesNS: handover.UnixNS(dir.names.until)})
	}
	return state
}

// Resume serves a suspended mount. cfg.Client must have been created with h.Client, and cfg must
// have the mount's Mountpoint, Options (except Timeout), cache directory and WritePassthrough.
//
// Resume calls commit once nothing else can fail, and before it changes the mount. If commit
// returns nil, the Server owns h.Files. If Resume returns an error, h can still be resumed with
// another client, after this one has been suspended or its process has exited.
func Resume(ctx context.Context, cfg Config, h *Handover, commit func() error) (*Server, error) {
	state, err := handover.Decode(h.State)
	if err != nil {
		return nil, err
	}
	s, err := newServer(&cfg, clientBackend(cfg.Client))
	if err != nil {
		return nil, err
	}
	if len(state.Pins) > 0 && s.fs.pass == nil {
		return nil, cfs.Errorf("", cfs.Invalid, "passthrough files need the mount's cache directory")
	}
	if s.point = cfg.Mountpoint; state.DevMajor|state.DevMinor != 0 {
		s.dev = fmt.Sprintf("%d:%d", state.DevMajor, state.DevMinor)
	}
	m, err := state.Reopen(ctx, cfg.Client, h.Files)
	if err != nil {
		return nil, err
	}
	history := s.inheritHistory(state)
	s.openTrail(cfg)
	d, err := kernel.Reattach(s.successorConfig(cfg), s.fs, h.Files[0], state.DevState)
	if err != nil {
		return nil, err
	}
	s.hookSync(cfg) // After commit, the old daemon removes its hook.
	if err := commit(); err != nil {
		s.fs.syncs.close()
		return nil, errors.Join(err, d.Discard())
	}
	_ = h.Files[0].Close() // The server has duplicates.
	s.continueWith(cfg, d, m, history)
	return s, nil
}

// successorConfig is kernelConfig for a mount whose capabilities an earlier daemon has negotiated.
func (s *Server) successorConfig(cfg Config) kernel.Config {
	k := s.kernelConfig(cfg)
	if s.fs.snapshotLease != nil {
		k.Options.ExtraCapabilities |= capSnapshot
	}
	return k
}

// inheritHistory reads the log of a suspended mount, if it has one. Daemons up to release 0.4.0
// keep their ledger only there.
func (s *Server) inheritHistory(state *handover.State) handover.History {
	recovered := handover.Predates(0, state.LastFile)
	logged, err := handover.ReadLog(mountkeep.Dir(s.dev))
	if err != nil && recovered {
		s.log.Warn("cannot read what the mount has lost in earlier recoveries", "err", err)
	}
	// An earlier mount with the same device number may have left its log behind.
	if err != nil || !recovered && logged.Session != s.client.Session() {
		return handover.History{UnknownPast: recovered}
	}
	s.fs.ledger.Load(logged.Losses())
	history := logged.History()
	history.UnknownPast = history.UnknownPast && recovered
	return history
}

// continueWith starts to serve the handles of a previous daemon.
func (s *Server) continueWith(cfg Config, d *kernel.Dev, m *handover.Mount, history handover.History) {
	s.hookSync(cfg)
	s.fs.guard.unknownPast = history.UnknownPast
	s.fs.Connect(d.Conn())
	releasePins := s.fs.pass.Restore(m)
	s.fs.restore(m)
	for fh, h := range s.fs.files.all {
		h.opener = history.Openers[fh]
		if history.LockLost[fh] {
			s.fs.guard.fence(h)
		}
	}
	content, retain := cfg.Client.InheritedContent()
	s.fs.caches.inherit(content)
	cfg.Client.FinishResume()
	s.transport = d
	s.startLog(cfg)
	releasePins()
	s.start(true)
	// The leases may have ended during the pause, and then no recall would drop the pages.
	s.fs.caches.revalidateOpen(retain)
	s.startGuard()
}

// restore recreates the handles.
func (fs *fileSystem) restore(m *handover.Mount) {
	fs.files.last.Store(m.LastFile)
	fs.dirs.last.Store(m.LastDir)
	owners := m.Owners
	for i, r := range m.Files {
		h := &openFile{
			ino: r.File.Ino, flags: r.Flags, mode: r.Mode, file: lostFile{},
			opened: handover.TimeOf(r.OpenedNS), names: syncedNames{until: handover.TimeOf(r.NamesNS)},
		}
		if f := m.Handles[i].File; f != nil {
			h.file = f
		}
		if f := m.Handles[i].Other; f != nil {
			h.other = f
		}
		for _, o := range owners[:r.Owners] {
			kind := cfs.LockPosix
			if o.Flock {
				kind = cfs.LockFlock
			}
			h.locks.add(lockOwner{kind, o.Owner}, nil)
		}
		if owners = owners[r.Owners:]; r.Unlocking {
			fs.unlocking.expect(h)
		}
		fs.pass.RestoreHandle(&h.pass, &r, h.file)
		fs.files.restore(r.Handle, h)
		fs.countHandle(h, 1)
	}
	for _, r := range m.Dirs {
		fs.dirs.restore(r.Handle, &openDir{ino: r.Ino, names: syncedNames{until: handover.TimeOf(r.NamesNS)}})
	}
}

var errHandleLost = cfs.Errorf("", cfs.IO, "the mount's previous daemon exited with this handle's writes or locks")

// lostFile stands in for the file of a handle that fails every request but its release.
type lostFile struct{ file }

// Close implements file.
func (lostFile) Close(context.Context) error { return nil }

func (h *openFile) isLost() bool {
	_, lost := h.file.(lostFile)
	return lost
}
