package auth

import (
	"bytes"
	"crypto/rand"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// publishedLog keeps its map in memory, as a real replica does.
type publishedLog struct {
	*controltest.Log
	published *cfs.Map
}

func (l *publishedLog) Map() *cfs.Map { return l.published }

func TestGroupKeysAreDerivedOnce(t *testing.T) {
	const groups = 500
	master, err := masterkey.Parse([]byte(rand.Text() + "-" + rand.Text()))
	if err != nil {
		t.Fatal(err)
	}
	log, device := &publishedLog{Log: controltest.New(t)}, cfs.DeviceID(1<<16)
	log.MustCommit(cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: device, State: cfs.StateUp}})
	addKeyAndGroups := func(n int) {
		log.MustCommit(AddDataKeyOp(master))
		m := log.Log.Map()
		for i := range n {
			g := cfs.PG{Geometry: cfs.Geo1p0, Slots: []cfs.Slot{{Device: device}}, Key: m.Encryption.Key}
			rand.Read(g.Salt[:])
			log.MustCommit(cfs.Op{Kind: cfs.OpSetGroups, MapVersion: m.Version + uint64(i), Groups: []cfs.PG{g}})
		}
	}
	cfg := DataKeysConfig{MasterKeys: masterkey.NewRing(master)}
	fetch := func(d *DataKeys) []*wirepb.GroupKey {
		reply, err := d.Serve(t.Context(), &wirepb.Keys{Action: wirepb.Keys_GROUPS})
		if err != nil {
			t.Fatal(err)
		}
		return reply.Groups
	}
	addKeyAndGroups(groups)
	log.published = log.Log.Map()
	d := NewDataKeys(log, cfg)
	before := fetch(d)
	if allocs := testing.AllocsPerRun(3, func() { fetch(d) }); allocs > groups/10 {
		t.Errorf("a repeated request for %d keys made %v allocations", groups, allocs)
	}

	addKeyAndGroups(1) // The published map lags.
	got, want := fetch(d), fetch(NewDataKeys(log, cfg))
	if len(got) != groups+1 || len(want) != len(got) {
		t.Fatalf("got %d keys, and %d without the cache, want %d", len(got), len(want), groups+1)
	}
	for i := range got {
		if !bytes.Equal(got[i].Key, want[i].Key) || i < groups && got[i] != before[i] {
			t.Fatalf("the key of group %d is wrong, or was derived again", got[i].Group)
		}
	}
}
