package fsm

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/check"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// volumePrefixes are those that cfs.LevelVolumes adds.
const volumePrefixes = "Ybnsvwy"

// soundWithVolumes returns a consistent state that has rows of all volumePrefixes.
func soundWithVolumes(t *testing.T) *harness {
	h, s := newVolumesHarness(t)
	h.reapAll()
	dir := h.mkdir(s, cfs.RootIno, "volume")
	h.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true, Quota: cfs.Quota{Bytes: 1 << 20}})
	h.reapAll()
	file := h.do(s, createOp(dir, "f")).Results[0].Attr.Ino
	h.do(s, cfs.Op{Kind: cfs.OpLink, Ino: file, Dir: dir, Name: "g"})
	h.writeStripe(s, file, 0, 10)
	h.do(0, cfs.Op{Kind: cfs.OpSetBackup})
	h.writeStripe(s, file, 0, 10) // parks the first stripe
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"})
	h.do(0, cfs.Op{Kind: cfs.OpSetSchedule, Ino: dir, Name: "hourly", Index: uint64(time.Hour), Flags: 3})
	h.writeStripe(s, file, 0, 10) // saves the second
	h.reapAll()

	converting := h.mkdir(s, cfs.RootIno, "converting")
	for i := range relabelBatch + 1 {
		h.do(s, createOp(converting, strconv.Itoa(i)))
	}
	h.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: converting, Exclusive: true})
	for _, p := range []byte(volumePrefixes) {
		if h.rowCount(p) == 0 {
			t.Fatalf("the state has no row of prefix %c", p)
		}
	}
	h.wantSound()
	return h
}

func TestCheckFindsDamageToVolumeRows(t *testing.T) {
	h := soundWithVolumes(t)
	h.kv.clone().each("", func(k, v []byte) {
		if !strings.ContainsRune(volumePrefixes, rune(k[0])) {
			return
		}
		damaged := map[string][]byte{}
		// Nothing refers to a schedule or a cursor, and any name is a valid cursor.
		if k[0] != schema.PrefixWalk && !bytes.HasPrefix(k, []byte{schema.PrefixSnapshot, schema.SnapshotSchedule}) {
			damaged["lost"] = nil
		}
		if len(v) > 1 {
			damaged["of another version"] = append([]byte{99}, v[1:]...)
		}
		if len(v) > 1 && k[0] != schema.PrefixWalk {
			damaged["truncated"] = v[:len(v)-1]
		}
		for how, value := range damaged {
			kv := h.kv.clone()
			if kv.tree.Delete(pair{key: k}); value != nil {
				kv.tree.Set(pair{k, value})
			}
			if r, err := check.Run(kv, 2); err != nil || r.Faults == 0 {
				t.Errorf("%s is %s: %v %+v", describe(k, v), how, err, r)
			}
		}
	})
}
