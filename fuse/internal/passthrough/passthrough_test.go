package passthrough

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// oldKernel has no passthrough.
type oldKernel struct{ Kernel }

func (oldKernel) OpenBacking(int) (int32, error) { return 0, syscall.ENOTTY }

// TestOpenWithoutKernelSupport creates a file before Start, as a program may before Mount returns.
func TestOpenWithoutKernelSupport(t *testing.T) {
	cache, err := filecache.Open(filecache.Config{Dir: t.TempDir(), ClusterID: "c"})
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	var log bytes.Buffer
	m := New(Config{
		Cache: cache, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		UnpinnedMode: func(cfs.Ino, uint32) kernel.IOMode { return kernel.IOShared },
	})
	m.Connect(oldKernel{})
	defer m.Stop()
	wantOneWarning := func() {
		t.Helper()
		if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "Linux 6.9") {
			t.Errorf("want one line that names the required kernel, got %q", got)
		}
	}

	var h Handle
	if mode := m.OpenNew(t.Context(), &h, &cfs.Attr{Ino: 2}, nil, 0); mode != kernel.IOShared {
		t.Errorf("mode %d, want the unpinned one", mode)
	}
	wantOneWarning()
	h.BeginRelease()
	h.EndRelease()
	if left := m.Inodes(); len(left) > 0 {
		t.Errorf("inodes after the release: %v", left)
	}
	if enabled, got := m.Start(), m.eligible(&cfs.Attr{Size: 1 << 20}); enabled || got != Unavailable {
		t.Errorf("enabled %v, outcome %v", enabled, got)
	}
	wantOneWarning()
}

// The block hash is part of the takeover format.
func TestBlockHash(t *testing.T) {
	const xxh64OfNothing = 0xef46db3751d8e999
	if got := new(blockHashes).sum(nil); got != xxh64OfNothing {
		t.Errorf("the block hash has changed: %#x", got)
	}
}

func FuzzIsSharedLibrary(f *testing.F) {
	file := elf.Header64{Type: uint16(elf.ET_DYN), Phoff: 64, Phnum: 1}
	copy(file.Ident[:], elf.ELFMAG+"\x02")
	library, _ := binary.Append(nil, binary.NativeEndian, file)
	library, _ = binary.Append(library, binary.NativeEndian, elf.Prog64{Type: uint32(elf.PT_LOAD)})
	f.Add(library)
	f.Add(library[:70])
	f.Fuzz(func(t *testing.T, head []byte) {
		if isSharedLibrary(head) && !bytes.HasPrefix(head, []byte(elf.ELFMAG)) {
			t.Errorf("%q counts as a library", head)
		}
	})
}
