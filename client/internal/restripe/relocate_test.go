package restripe

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// A stripe may be the copy of one with an older key, whose last rows must find it in place.
func TestRelocationMovesOlderKeysFirst(t *testing.T) {
	cluster, listed := &cfs.Map{Level: cfs.LevelVolumes}, []cfs.ExtentRow{}
	cluster.Encryption.Key = 3
	for key := range uint32(3) {
		cluster.Groups = append(cluster.Groups, cfs.PG{ID: cfs.PGID(key + 1), Key: cfs.KeyID(key + 1)})
		listed = append(listed, cfs.ExtentRow{Extent: cfs.Extent{PG: cfs.PGID(key + 1), StripeLen: key + 1}})
	}
	var mu sync.Mutex
	scans, firstScan := 0, map[int]int{} // by the size of a stripe
	m := &Mover{Sessions: &session.Manager{Conn: &session.Conn{}}, Stats: &Stats{}}
	m.Query = func(context.Context, *cfs.Query) (*cfs.Answer, error) {
		scans++
		return &cfs.Answer{Rows: slices.Clone(listed)}, nil
	}
	m.Alloc = func(_ context.Context, size int) (*Buffer, error) {
		mu.Lock()
		defer mu.Unlock()
		firstScan[size] = cmp.Or(firstScan[size], scans)
		return nil, cfs.E("allocate", cfs.Conflict, nil)
	}
	m.Sessions.Maps.Fetch = func(context.Context) (*cfs.Map, error) { return cluster, nil }
	wantKind(t, m.Sessions.Maps.Refresh(t.Context()), cfs.KindOK)
	_, _, err := NewWorker(m, Config{Logger: slog.New(slog.DiscardHandler)}).Relocate(t.Context())
	if want := (map[int]int{1: 1, 2: 2, 3: 3}); err != nil || !maps.Equal(firstScan, want) {
		t.Errorf("the stripes were copied in the scans %v, want %v: %v", firstScan, want, err)
	}
}
