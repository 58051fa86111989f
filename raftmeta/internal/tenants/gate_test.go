package tenants

import (
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
)

func createVolume(log *controltest.Log, parent cfs.Ino, name string) cfs.Ino {
	dir := log.Mkdir(parent, name)
	log.MustCommit(cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true})
	return dir
}

func TestGrantsShareOneReadOfTheVolumes(t *testing.T) {
	const grants, clients = 10, 3
	log := controltest.New(t)
	log.MustCommit(cfs.Op{Kind: cfs.OpSetCA, CA: cfs.CA{Cert: []byte("cert"), Key: []byte("key")}})
	var first cfs.Ino
	for id := cfs.VolumeID(1); id <= grants; id++ {
		name := "g" + strconv.Itoa(int(id))
		root := createVolume(log, cfs.RootIno, name)
		if id == 1 {
			first = root
		}
		log.MustCommit(fsm.SetGrantOp(&cfs.Grant{
			ID: cfs.GrantID(id), Name: name, Volumes: []cfs.GrantVolume{{Volume: id, Root: root, Mode: cfs.GrantReadOnly}},
		}))
	}
	r, err := New(log, Config{}).rules()
	if err != nil || len(r.gates) != grants {
		t.Fatal(r, err)
	}
	var nested []cfs.VolumeID // in volume 1
	for id := cfs.VolumeID(grants + 1); id <= grants+2; id++ {
		createVolume(log, first, strconv.Itoa(int(id)))
		nested = append(nested, id)
		current := log.Map()
		log.Scanned.Store(0)
		var wg sync.WaitGroup
		for _, gate := range r.gates {
			want := []cfs.VolumeID{gate.grant.Volumes[0].Volume}
			if want[0] == 1 {
				want = append(want, nested...)
			}
			for range clients {
				wg.Go(func() {
					m := *current
					if err := gate.Describe(&m); err != nil || !slices.Equal(m.Confinement.ReadOnly, want) {
						t.Errorf("confinement %+v, %v, want read-only volumes %v", m.Confinement, err, want)
					}
				})
			}
		}
		wg.Wait()
		if rows, volumes := log.Scanned.Load(), int64(id)+1; rows != volumes {
			t.Errorf("%d grants scanned %d rows, want one for each of %d volumes", grants, rows, volumes)
		}
	}
}
