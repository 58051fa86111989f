package fsm

import (
	"maps"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// ownerPrefixes are the tables of user and group quotas.
const ownerPrefixes = "OW"

// newTenantsHarness returns a state with two volumes, each with a file.
func newTenantsHarness(t *testing.T) (h *harness, s cfs.SessionID, dirs, files [2]cfs.Ino) {
	h, s = newVolumesHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelTenants})
	for i, name := range []string{"own", "other"} {
		dirs[i] = h.mkdir(s, cfs.RootIno, name)
		h.makeVolume(dirs[i])
		files[i] = h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: dirs[i], Name: "f", Attr: cfs.Attr{Mode: cfs.ModeRegular, UID: 7}}).Results[0].Attr.Ino
	}
	return h, s, dirs, files
}

func (h *harness) grantOf(dir cfs.Ino) *cfs.Grant {
	return &cfs.Grant{ID: 1, Name: "team", Volumes: []cfs.GrantVolume{{Volume: h.attr(dir).Volume, Root: dir, Mode: cfs.GrantReadWrite}}}
}

// A grant can change between the leader's check of a command and its commit.
func TestMachineConfinesCommands(t *testing.T) {
	h, _, dirs, files := newTenantsHarness(t)
	h.do(0, SetGrantOp(h.grantOf(dirs[0])))
	s := h.do(0, cfs.Op{Kind: cfs.OpOpenSession, Enrolled: cfs.Enrolled{Key: enrolled(1).Key, Grant: 1}}).Results[0].Session
	chmod := func(i cfs.Ino) cfs.Op { return cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetMode} }
	h.wantKind(cfs.KindOK, s, chmod(files[0]))
	h.wantKind(cfs.Stale, s, chmod(files[1]))
	h.do(0, cfs.Op{Kind: cfs.OpSetGrant, Index: 1})
	h.wantKind(cfs.Stale, s, chmod(files[0]))
	h.wantSound()
}

func TestStripeIsMixedUnlessOneVolumeClaimsAllOfIt(t *testing.T) {
	type claim struct{ file, half uint32 }
	for name, claims := range map[string][]claim{
		"":                    {{0, 1}, {0, 0}},
		"an uncommitted half": {{0, 0}},
		"the same half twice": {{0, 0}, {0, 0}},
		"two volumes":         {{0, 0}, {1, 1}},
		"the other first":     {{1, 1}, {0, 0}},
	} {
		h, s, dirs, files := newTenantsHarness(t)
		x, epochs := h.newStripe(s, 1, 2*cfs.BlockSize)
		for i, c := range claims {
			x.Off, x.Len, x.StripeOff = uint64(i)<<20, cfs.BlockSize, c.half*cfs.BlockSize
			h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: files[c.file], Extents: []cfs.Extent{x}, Epochs: epochs})
		}
		if rows, ok := NewScope(h.kv, h.grantOf(dirs[0])).MixedRows(files[0], []cfs.Extent{x}); !ok || (len(rows) > 0) != (name != "") {
			t.Errorf("%q: the mixed rows are %v", name, rows)
		}
	}
}

func TestFullOwnersApplyTheDefault(t *testing.T) {
	h, _, dirs, _ := newTenantsHarness(t)
	for i, dir := range dirs {
		h.do(0, cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: dir, Flags: uint32(cfs.OwnerUser), Index: uint64(cfs.DefaultOwner), Quota: cfs.Quota{Inodes: uint64(1 + i)}})
	}
	if got, err := FullOwners(h.kv); err != nil || !maps.Equal(got, map[cfs.VolumeID]int{1: 1, 2: 0}) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestCheckFindsLostOwnerRows(t *testing.T) {
	h, _, dirs, _ := newTenantsHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: dirs[0], Flags: uint32(cfs.OwnerUser), Index: 7, Quota: cfs.Quota{Bytes: 1}})
	if h.wantSound(); h.rowCount(schema.PrefixOwner) != 4 {
		t.Fatalf("%d rows, want those of the count, two users and a group", h.rowCount(schema.PrefixOwner))
	}
	h.kv.each(ownerPrefixes[:1], func(k, _ []byte) {
		kv := h.kv.clone()
		if err := kv.Delete(k); err != nil {
			t.Fatal(err)
		}
		if report, err := Check(kv); err != nil || report.Faults == 0 {
			t.Errorf("the loss of row %x is not reported: %v", k, err)
		}
	})
}
