package restripe

import (
	"context"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestRestripePace(t *testing.T) { testkit.Bubble(t, testRestripePace) }

func testRestripePace(t *testing.T) {
	p := newPace(1000, nil)
	wantKind(t, p.take(t.Context(), 10_000_000), cfs.KindOK)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantKind(t, p.take(ctx, 1), cfs.Timeout) // ten thousand seconds are not over
	start := time.Now()
	p = newPace(1<<20, nil)
	for range 5 {
		wantKind(t, p.take(t.Context(), 64<<10), cfs.KindOK)
	}
	if took := time.Since(start); took < 200*time.Millisecond {
		t.Errorf("256 KiB before the last at 1 MiB/s took %v", took)
	}
	free := &pace{}
	for range 1000 {
		wantKind(t, free.take(t.Context(), 1<<40), cfs.KindOK)
	}
}

func wantKind(t *testing.T, err error, want cfs.Kind) {
	t.Helper()
	if cfs.KindOf(err) != want {
		t.Fatalf("got %v, want %v", err, want)
	}
}
