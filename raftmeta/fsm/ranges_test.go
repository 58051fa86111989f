package fsm

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func holdRanges(i cfs.Ino) cfs.Op { return cfs.Op{Kind: cfs.OpSetRangeHolder, Ino: i, Hold: true} }

// withRangeHolder returns a state in which a session may hold range leases on a file.
func withRangeHolder(t *testing.T) (*harness, cfs.SessionID, cfs.Ino) {
	h := newHarness(t)
	h.cluster(3, 2)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelRanges}, cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{BufferSharedWrites: true}})
	s := h.open("holder")
	file := h.create(s, "f")
	h.do(s, holdRanges(file))
	return h, s, file
}

func TestRangeHolderEndsWithItsSession(t *testing.T) {
	h, s, file := withRangeHolder(t)
	other := h.open("other")
	h.do(other, holdRanges(file))
	h.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: s})
	h.wantSound()
	for id, want := range map[cfs.SessionID][]cfs.Ino{s: nil, other: {file}} {
		if got, err := RangedFiles(h.kv, id); err != nil || !slices.Equal(got, want) {
			t.Errorf("session %d holds %v (%v), want %v", id, got, err, want)
		}
	}
	h.kv.tree.Set(pair{schema.RangeHolderKey(s, file), []byte{schema.RecordVersion}})
	if r, err := Check(h.kv); err != nil || r.Faults != 1 {
		t.Errorf("check of an orphaned row: %+v, %v", r, err)
	}
}

func TestRecoveryDropsRangeHolders(t *testing.T) {
	for name, restore := range map[string]*Restore{"recover": nil, "restore": {BackupNS: clockStartNS}} {
		h, _, _ := withRangeHolder(t)
		h.index += 1 << 20
		if err := Recover(h.kv, Recovery{Survivor: Member{ID: 2, Addr: "n2:9400"}, Index: h.index, Restore: restore}); err != nil {
			t.Fatal(err)
		}
		h.wantConsistent()
		if rows, settings := h.rowCount(schema.PrefixRangeHolder), h.clusterMap().Settings; rows != 0 || !settings.BufferSharedWrites {
			t.Errorf("%s left %d rows and the settings %+v", name, rows, settings)
		}
	}
}

func TestMaxRangedFilesIsPerSession(t *testing.T) {
	h, s, file := withRangeHolder(t)
	extra := file + cfs.MaxRangedFiles
	for i := file + 1; i < extra; i++ {
		h.do(s, holdRanges(i))
	}
	h.wantKind(cfs.NoSpace, s, holdRanges(extra))
	h.do(h.open("other"), holdRanges(extra))
	h.do(s, cfs.Op{Kind: cfs.OpSetRangeHolder, Ino: file})
	h.do(s, holdRanges(extra))
}

func TestMayLeaseRange(t *testing.T) {
	for name, op := range map[string]cfs.Op{
		"returned":     {Kind: cfs.OpSetRangeHolder},
		"set-user-ID":  {Kind: cfs.OpSetAttr, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o4755}},
		"capabilities": {Kind: cfs.OpSetXattr, Name: perm.CapabilityXattr, Value: []byte{1}},
	} {
		h, s, file := withRangeHolder(t)
		_, before, _ := MayLeaseRange(h.kv, s, file)
		op.Ino = file
		h.do(s, op)
		if _, after, err := MayLeaseRange(h.kv, s, file); err != nil || !before || after {
			t.Errorf("%s: allowed before %v, afterwards %v, error %v", name, before, after, err)
		}
	}
}

func TestLateRangedWriteAdvancesMtime(t *testing.T) {
	const newest = int64(1) << 61
	for _, tc := range []struct {
		level    cfs.Level
		flags    uint32
		at, want int64
	}{
		{cfs.LevelRanges, cfs.WriteRanged, newest - 5, newest + 1},
		{cfs.LevelRanges, cfs.WriteRanged, newest + 5, newest + 5},
		{cfs.LevelRanges, 0, newest - 5, newest - 5},
		{cfs.LevelSharing, cfs.WriteRanged, newest - 5, newest - 5},
	} {
		h := newHarness(t)
		h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: tc.level})
		s := h.open("writer")
		op := cfs.Op{Kind: cfs.OpWrite, Ino: h.create(s, "f"), Attr: cfs.Attr{MtimeNS: newest},
			Extents: []cfs.Extent{{Kind: cfs.ExtentInline, Len: 1, Inline: []byte{1}}}}
		h.do(s, op)
		op.Flags, op.Attr.MtimeNS = tc.flags, tc.at
		if a := h.do(s, op).Results[0].Attr; a.MtimeNS != tc.want || a.CtimeNS != max(newest, tc.want) {
			t.Errorf("%+v: mtime %d, ctime %d", tc, a.MtimeNS, a.CtimeNS)
		}
	}
}
