package iopath

import (
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit/seccomptest"
)

func TestBlocking(t *testing.T) {
	testEngine(t, func(*testing.T, *Arena) Engine { return NewBlocking(engineEntries) })
}

func TestBlockingAllocatesNothing(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	e := NewBlocking(0)
	defer e.Close()
	file := mustRegister(t, e, testFile(t, 0))
	ops := []Transfer{{P: make([]byte, cfs.BlockSize), Sync: true}}
	allocs := testing.AllocsPerRun(10, func() {
		if err := e.WriteMany(file, ops); err != nil {
			t.Fatal(err)
		}
		if _, err := e.Read(file, ops[0].P, 0); err != nil {
			t.Fatal(err)
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations for a write and a read, want 0", allocs)
	}
}

func TestNewEngineDoesNotHideBadConfig(t *testing.T) {
	if e, err := NewEngine(RingConfig{Entries: -1}); cfs.KindOf(err) != cfs.Invalid {
		t.Errorf("got %T, %v, want an Invalid error", e, err)
	}
}

func TestNewEngineFallsBack(t *testing.T) {
	for errno, reason := range map[syscall.Errno]string{syscall.EPERM: "io_uring_disabled", syscall.ENOSYS: "not built into"} {
		err := seccomptest.WithoutIOURing(errno, func() {
			var log strings.Builder
			cfg := RingConfig{Logger: slog.New(slog.NewTextHandler(&log, nil))}
			e, err := NewEngine(cfg)
			if _, ok := e.(*Blocking); !ok || !strings.Contains(log.String(), reason) || !strings.Contains(log.String(), errno.Error()) {
				t.Errorf("%v: got %T, %v, and the log %q", errno, e, err, log.String())
			}
			cfg.Commands = true
			if e, err := NewEngine(cfg); cfs.KindOf(err) != cfs.Unsupported {
				t.Errorf("%v, for NVMe commands: got %T, %v", errno, e, err)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
