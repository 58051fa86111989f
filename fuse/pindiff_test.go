package fuse

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
	"github.com/claudefs/claudefs/internal/testkit"
)

// mapPinned maps a pinned file. Its faults are not requests, so the daemon's process may take them.
func (b *passBed) mapPinned(f *os.File) []byte {
	mem, err := unix.Mmap(int(f.Fd()), 0, passBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	check(b, err)
	b.Cleanup(func() { check(b, unix.Munmap(mem)) })
	return mem
}

func (b *passBed) writeElsewhere(name string, data []byte) {
	b.elsewhere(name, func(f *memFile) {
		_, err := f.Write(context.Background(), data, 0)
		check(b, err)
	})
}

// eachPin runs a test with a file "f" of zeros that is pinned by a reader, and then by a writer.
func eachPin(t *testing.T, interval time.Duration, test func(*passBed)) {
	t.Run("read", func(t *testing.T) {
		b := newTunedBed(t, 1<<20, passthrough.Tuning{StoreInterval: interval})
		b.pinned(make([]byte, passBytes))
		test(b)
	})
	t.Run("written", func(t *testing.T) {
		b := newWriteBedIn(t, t.TempDir(), interval)
		f := b.openFile("f", os.O_WRONLY|os.O_CREATE)
		_, err := f.Write(make([]byte, passBytes))
		check(t, err)
		check(t, f.Sync())
		test(b)
	})
}

func (b *passBed) pinned(data []byte) {
	b.make("f", data)
	b.idle("f")
	b.passed("f")
}

func TestStoresKeepTheBytesOfOtherMounts(t *testing.T) {
	b := newTunedBed(t, 1<<20, passthrough.Tuning{StoreInterval: time.Hour})
	b.pinned(make([]byte, passBytes))
	f := b.openFile("f", os.O_RDWR)
	mem := b.mapPinned(f)
	for round, stride := range []int{100_000, 8} {
		want := pattern(round, passBytes)
		b.writeElsewhere("f", want)
		for at := 3; at < passBytes; at += stride {
			mem[at], want[at] = byte(round+1), byte(round+1)
		}
		before := b.m.count("write")
		check(t, f.Sync())
		b.want("the cluster", b.cluster("f"), want)
		if n := b.m.count("write") - before; n > 4 {
			t.Errorf("%d writes for stores every %d bytes", n, stride)
		}
	}
}

func TestNewMappingOfAnOutdatedPin(t *testing.T) {
	eachPin(t, time.Hour, func(b *passBed) {
		want := pattern(1, passBytes+100_000)
		b.writeElsewhere("f", want)
		f := b.openFile("f", os.O_RDWR)
		mem := b.mapPinned(f)
		b.want("the mapping", mem, want[:passBytes])
		mem[0], want[0] = 0, 0 // the value that the outdated copy had
		check(b, f.Sync())
		b.want("the cluster", b.cluster("f"), want)
	})
}

func TestMappingOfAnOpenPinIsSynchronized(t *testing.T) {
	eachPin(t, time.Millisecond, func(b *passBed) {
		mem := b.mapPinned(b.openFile("f", os.O_RDWR))
		b.writeElsewhere("f", []byte("remote"))
		testkit.Eventually(b, "the mapping follows", func() bool { return bytes.HasPrefix(mem, []byte("remote")) })
		commits := b.m.count("commit")
		mem[6] = '!'
		testkit.Eventually(b, "the store is committed", func() bool {
			return bytes.HasPrefix(b.cluster("f"), []byte("remote!")) && b.m.count("commit") > commits
		})
	})
}

// The client can save only the stores that it is given.
func TestEachStoreIsPushedOnceAfterSessionLoss(t *testing.T) {
	eachPin(t, time.Hour, func(b *passBed) {
		f := b.openFile("f", os.O_RDWR)
		mem := b.mapPinned(f)
		var refused atomic.Int32
		b.m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
			if call != "write" {
				return nil
			}
			refused.Add(1)
			b.lose("f")
			return cfs.E("write back", cfs.NoSession, nil)
		}))
		mem[0], mem[passBytes-1] = 1, 1
		for range 2 {
			wantErrno(b, "fsync", f.Sync(), unix.EIO)
			if n := refused.Load(); n != 2 {
				b.Errorf("%d writes for two stores", n)
			}
		}
	})
}

// elfObject returns the headers of a shared object with one segment.
func elfObject(segment elf.ProgType) []byte {
	file := elf.Header64{Type: uint16(elf.ET_DYN), Phoff: 64, Phnum: 1}
	copy(file.Ident[:], elf.ELFMAG+"\x02")
	b, _ := binary.Append(nil, binary.NativeEndian, file)
	b, _ = binary.Append(b, binary.NativeEndian, elf.Prog64{Type: uint32(segment)})
	return b
}

func TestOutdatedLibraryIsRefused(t *testing.T) {
	b := newPassBed(t, 1<<20)
	library := append(elfObject(elf.PT_LOAD), make([]byte, passBytes)...)
	b.pinned(library)
	b.writeElsewhere("f", library)
	b.want("rewritten with the same bytes", b.read("f"), library)
	library[passBytes]++
	b.writeElsewhere("f", library)
	_, err := os.ReadFile(b.path("f"))
	wantErrno(t, "open", err, unix.ETXTBSY)
	b.writeElsewhere("f", elfObject(elf.PT_INTERP))
	b.want("a program", b.read("f"), b.cluster("f"))
}
