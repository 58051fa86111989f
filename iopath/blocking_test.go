package iopath

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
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
