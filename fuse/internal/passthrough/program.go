package passthrough

import (
	"debug/elf"
	"encoding/binary"
	"errors"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// elfHeadBytes is how much of a file is searched for its ELF program headers.
const elfHeadBytes = 4096

// checkProgram returns ETXTBSY if h would load a program or a shared library from an outdated
// backing file. That file cannot be updated, because the old version may be running.
func (m *Manager) checkProgram(r Request, h *Handle) error {
	pin, exec := h.pin, h.flags&kernel.OpenExec != 0
	if pin == nil || !exec && h.mode == kernel.IOPassed && pin.hashes == nil {
		return nil
	}
	if _, current, err := pin.current(r); current || err != nil {
		return err
	}
	if !exec { // The dynamic loader's open looks like any other.
		head := make([]byte, elfHeadBytes)
		if n, err := h.file.Read(r, head, 0); err != nil || !isSharedLibrary(head[:n]) {
			return err
		}
	}
	err := pin.reconcile(r,
		func(_, _ uint64) error { return syscall.ETXTBSY },
		func(_, _ []byte, _ uint64) error { return syscall.ETXTBSY })
	if !errors.Is(err, syscall.ETXTBSY) {
		return err
	}
	m.programWarning.Do(func() {
		m.cfg.Logger.Warn("refusing to load a program that another mount has overwritten: "+
			"its old version is still open or running on this machine", "ino", uint64(pin.ino))
	})
	return syscall.ETXTBSY
}

// awaitUnpinned waits briefly for the RELEASEs of an outdated pin that the kernel no longer uses,
// so that a file that has just been closed does not make checkProgram fail.
func (m *Manager) awaitUnpinned(r Request, ino cfs.Ino) {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	for start := time.Now(); time.Since(start) < m.cfg.ReleaseGrace; time.Sleep(time.Millisecond) {
		n.mu.Lock()
		pin := n.pin
		closing := pin != nil && pin.users > 0 && !pin.file.InUse()
		n.mu.Unlock()
		if !closing {
			return
		}
		if a, err := m.cfg.Files.GetAttr(r, ino); err != nil || filecache.KeyOf(&a) == pin.file.Key() {
			return
		}
	}
}

// isSharedLibrary reports whether head is the start of a 64-bit ELF shared object that names no
// interpreter, unlike a position-independent program.
func isSharedLibrary(head []byte) bool {
	var file elf.Header64
	if _, err := binary.Decode(head, binary.NativeEndian, &file); err != nil ||
		string(file.Ident[:len(elf.ELFMAG)]) != elf.ELFMAG ||
		elf.Class(file.Ident[elf.EI_CLASS]) != elf.ELFCLASS64 || elf.Type(file.Type) != elf.ET_DYN {
		return false
	}
	rest := head[min(file.Phoff, uint64(len(head))):]
	for range file.Phnum {
		var segment elf.Prog64
		n, err := binary.Decode(rest, binary.NativeEndian, &segment)
		if err != nil {
			break
		}
		if elf.ProgType(segment.Type) == elf.PT_INTERP {
			return false
		}
		rest = rest[n:]
	}
	return true
}
