package fuse

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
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
	d := s.transport.(*kernel.Dev)
	if err := d.Pause(ctx); err != nil {
		return nil, err
	}
	h, err := s.suspendPaused(ctx, d)
	if err != nil {
		s.fs.caches.paused.Store(false)
		d.Unpause()
		return nil, err
	}
	s.suspended = true
	d.Release()
	<-s.done
	return h, nil
}

func (s *Server) suspendPaused(ctx context.Context, d *kernel.Dev) (_ *Handover, err error) {
	fs := s.fs
	if err := fs.pass.freeze(ctx); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			fs.pass.thaw()
		}
	}()
	pins := fs.pass.frozenPins()
	h := &Handover{State: s.save(d, pins).encode()}
	if _, err := decodeHandover(h.State); err != nil { // It may exceed a limit.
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
	h.Files = append([]*os.File{conn}, fs.pass.release(pins)...)
	return h, nil
}

// baseState returns the state of the mount without its handles.
func (s *Server) baseState(d *kernel.Dev) *handoverState {
	fs := s.fs
	state := &handoverState{DevState: d.State()}
	state.LastFile, state.LastDir = fs.files.last.Load(), fs.dirs.last.Load()
	_, _ = fmt.Sscanf(s.dev, "%d:%d", &state.DevMajor, &state.DevMinor) // 0:0 if it is unknown
	return state
}

// save returns the state of a paused mount.
func (s *Server) save(d *kernel.Dev, pins []*pin) *handoverState {
	fs, state := s.fs, s.baseState(d)
	fs.files.each(func(fh uint64, h *openFile) {
		_, unlocking := fs.unlocking.of[h.ino][h]
		state.files = append(state.files, fileRecord{
			Handle: fh, File: clientRecordOf(h.file), Other: clientRecordOf(h.other), Flags: h.flags,
			OpenedNS: unixNS(h.opened), NamesNS: unixNS(h.names.until), Owners: uint32(len(h.locks.all)),
			Mode: h.use.mode, Write: h.use.write, Unlocking: unlocking,
		})
		for o := range h.locks.all {
			state.owners = append(state.owners, ownerRecord{o.owner, o.kind == cfs.LockFlock})
		}
	})
	fs.dirs.each(func(fh uint64, dir *openDir) {
		state.dirs = append(state.dirs, dirRecord{fh, dir.ino, unixNS(dir.names.until)})
	})
	for _, pin := range pins {
		pin.save(state)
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
	state, err := decodeHandover(h.State)
	if err != nil {
		return nil, err
	}
	s, err := newServer(&cfg, clientBackend(cfg.Client))
	switch {
	case err != nil:
		return nil, err
	case len(h.Files) != state.descriptors():
		return nil, cfs.Errorf("state of the mount", cfs.Invalid, "has %d descriptors, want %d",
			len(h.Files), state.descriptors())
	case len(state.pins) > 0 && s.fs.pass == nil:
		return nil, cfs.Errorf("", cfs.Invalid, "passthrough files need the mount's cache directory")
	}
	if s.point = cfg.Mountpoint; state.DevMajor|state.DevMinor != 0 {
		s.dev = fmt.Sprintf("%d:%d", state.DevMajor, state.DevMinor)
	}
	files, err := s.reopen(ctx, state)
	if err != nil {
		return nil, err
	}
	d, err := kernel.Reattach(s.kernelConfig(cfg), s.fs, h.Files[0], state.DevState)
	if err != nil {
		return nil, err
	}
	if err := commit(); err != nil {
		return nil, errors.Join(err, d.Discard())
	}
	_ = h.Files[0].Close() // The server has duplicates.
	s.continueWith(cfg, d, state, files, h.Files[1:])
	return s, nil
}

// continueWith starts to serve the handles of a previous daemon.
func (s *Server) continueWith(cfg Config, d *kernel.Dev, state *handoverState, files []file, pinFiles []*os.File) {
	s.fs.Connect(d.Conn())
	pins := s.fs.restore(state, files, pinFiles)
	cfg.Client.FinishResume()
	s.transport = d
	s.makeRecoverable(cfg)
	for _, u := range pins {
		s.fs.pass.leave(u) // A pin without handles lingers.
	}
	s.start()
	// No lease covers the cached pages, so no recall would drop them.
	s.fs.caches.dropOpen(func(*openFile) bool { return true })
	s.startGuard()
}

// reopen returns the client's files: two for each file record, then one for each pin. An entry is
// nil if the record has no such file.
func (s *Server) reopen(ctx context.Context, state *handoverState) ([]file, error) {
	var records []clientRecord
	for _, f := range state.files {
		records = append(records, f.File, f.Other)
	}
	for _, p := range state.pins {
		records = append(records, p.Writer)
	}
	files := make([]file, len(records))
	for i, r := range records {
		if r.OpenedNS == lostOpenedNS {
			files[i] = lostFile{ino: r.Ino}
		}
		if r.Ino == 0 || files[i] != nil {
			continue
		}
		f, err := s.client.Reopen(ctx, r.state())
		if err != nil {
			return nil, cfs.E(fmt.Sprintf("reopen inode %d", uint64(r.Ino)), cfs.KindOf(err), err)
		}
		files[i] = f
	}
	return files, nil
}

// restore recreates the handles and pins. files is the result of reopen. The caller must leave the
// returned use of each pin.
func (fs *fileSystem) restore(state *handoverState, files []file, pinFiles []*os.File) []use {
	fs.files.last.Store(state.LastFile)
	fs.dirs.last.Store(state.LastDir)
	pins := fs.pass.restore(state, pinFiles, files[2*len(state.files):])
	owners := state.owners
	for i, r := range state.files {
		h := &openFile{
			ino: r.File.Ino, flags: r.Flags, file: files[2*i], other: files[2*i+1],
			opened: timeOf(r.OpenedNS), names: syncedNames{until: timeOf(r.NamesNS)},
			use: fs.pass.restoreUse(r.File.Ino, r.Mode, r.Write),
		}
		for _, o := range owners[:r.Owners] {
			kind := cfs.LockPosix
			if o.Flock {
				kind = cfs.LockFlock
			}
			h.locks.add(lockOwner{kind, o.Owner})
		}
		if owners = owners[r.Owners:]; r.Unlocking {
			fs.unlocking.expect(h)
		}
		h.watchStores()
		fs.files.restore(r.Handle, h)
		fs.countHandle(h, 1)
	}
	for _, r := range state.dirs {
		fs.dirs.restore(r.Handle, &openDir{ino: r.Ino, names: syncedNames{until: timeOf(r.NamesNS)}})
	}
	return pins
}
