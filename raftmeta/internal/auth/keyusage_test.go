package auth

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// parkStripes makes a backup retain n stripes of a truncated file, and returns its ID.
func parkStripes(log *controltest.Log, n uint64) (backup uint64) {
	log.MustCommit(cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 1, Addr: "n1:1", State: cfs.StateUp, Voter: true}},
		cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: cfs.MakeDeviceID(1, 0), UUID: cfs.UUID{1}, State: cfs.StateUp, Capacity: 1 << 40}})
	m := log.Map()
	log.MustCommit(cfs.Op{Kind: cfs.OpSetGroups, MapVersion: m.Version, Groups: fsm.PlanGroups(m, func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{} })})
	g := log.Map().Groups[0]
	file := log.Do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "f", Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Attr.Ino
	write := cfs.Op{Kind: cfs.OpWrite, Ino: file, Epochs: []cfs.PGEpoch{{PG: g.ID, Epoch: g.Epoch}}}
	for i := range n {
		write.Extents = append(write.Extents, cfs.Extent{
			Off: i, Len: 1, Kind: cfs.ExtentStripe, PG: g.ID, Stripe: cfs.StripeID{Session: log.Session(), Counter: 1 + i}, StripeLen: 1,
		})
	}
	log.Do(write)
	log.MustCommit(cfs.Op{Kind: cfs.OpSetBackup})
	backup = log.Applied()
	log.MustCommit(cfs.Op{Kind: cfs.OpSetBackup, Index: backup, Flags: uint32(cfs.BackupComplete)})
	log.Do(cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize})
	log.MustCommit(cfs.Op{Kind: cfs.OpExpireSession, Sess: log.Session()})
	log.ReapAll()
	return backup
}

func TestKeyStatusReusesAScanOfManyParkedStripes(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const stripes = 1000
		master, err := masterkey.Parse([]byte(rand.Text() + "-" + rand.Text()))
		if err != nil {
			t.Fatal(err)
		}
		log := controltest.New(t)
		backup := parkStripes(log, stripes)
		d := NewDataKeys(log, DataKeysConfig{MasterKeys: masterkey.NewRing(master), Reports: func() []*wirepb.ServerKeys { return nil }})
		want := func(step string, keys int, parked uint64, scans bool) {
			t.Helper()
			log.Scanned.Store(0)
			reply, err := d.Serve(t.Context(), &wirepb.Keys{Action: wirepb.Keys_STATUS})
			rows := log.Scanned.Load()
			if err != nil || len(reply.Keys) != keys || reply.Keys[0].Stripes != parked || reply.Keys[0].BackupStripes != parked || (rows >= stripes) != scans {
				t.Fatalf("%s: scanned %d rows for %v, %v", step, rows, reply, err)
			}
		}
		want("the first request", 1, stripes, true)
		want("the second request", 1, stripes, false)
		log.MustCommit(AddDataKeyOp(master))
		want("a new key", 2, stripes, true)
		log.MustCommit(cfs.Op{Kind: cfs.OpDropBackup, Index: backup})
		for range 10 {
			log.MustCommit(cfs.Op{Kind: cfs.OpReap})
		}
		want("right after the backup's removal", 2, stripes, false)
		time.Sleep(time.Second)
		want("a second later", 2, 0, false)
	})
}
