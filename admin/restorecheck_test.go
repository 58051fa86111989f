package admin

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// randomPermissions returns a directory whose owner, group and named entries have IDs from 1 to 3.
func randomPermissions(t *testing.T, rng *rand.Rand) (a cfs.Attr, acl perm.ACL, encoded []byte) {
	a = cfs.Attr{Mode: cfs.ModeDir | 0o700 | rng.Uint32N(0o100), UID: 1 + rng.Uint32N(3), GID: 1 + rng.Uint32N(3)}
	if rng.IntN(3) == 0 {
		return a, nil, nil
	}
	encoded = binary.LittleEndian.AppendUint32(nil, 2)
	add := func(tag, bits, id uint32) {
		encoded = binary.LittleEndian.AppendUint32(encoded, tag|bits<<16)
		encoded = binary.LittleEndian.AppendUint32(encoded, id)
	}
	addNamed := func(tag uint32) {
		for id := range uint32(3) {
			if rng.IntN(3) == 0 {
				add(tag, rng.Uint32N(8), id+1)
			}
		}
	}
	const owner, mask, others = 0x01, 0x10, 0x20
	add(owner, 7, 0)
	addNamed(aclUser)
	add(aclGroupObj, rng.Uint32N(8), 0)
	addNamed(aclGroup)
	add(mask, a.Mode>>3&7, 0)
	add(others, a.Mode&7, 0)
	acl, kind := perm.ParseACL(encoded)
	if kind != cfs.KindOK {
		t.Fatalf("invalid ACL %x: %v", encoded, kind)
	}
	return a, acl, encoded
}

func TestSearchRightsAgreeWithPermissionChecks(t *testing.T) {
	var creds []cfs.Cred
	for uid := range uint32(5) {
		for _, groups := range [][]uint32{nil, {1}, {2}, {3}, {1, 2}, {1, 3}, {2, 3}, {1, 2, 3}} {
			creds = append(creds, cfs.Cred{UID: uid, GID: 9, Groups: groups})
		}
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for range 20_000 {
		past, pastACL, pastEncoded := randomPermissions(t, rng)
		live, liveACL, liveEncoded := randomPermissions(t, rng)
		want, wantAll := true, true
		for _, cred := range creds {
			if !perm.Allowed(cred, &past, pastACL, perm.Exec) {
				wantAll = false
				want = want && !perm.Allowed(cred, &live, liveACL, perm.Exec)
			}
		}
		then, now := newSearchRights(&past, pastEncoded), newSearchRights(&live, liveEncoded)
		if got, gotAll := then.admitsAllOf(&now), then.admitsAll(); got != want || gotAll != wantAll {
			t.Fatalf("%+v against %+v: admitsAllOf is %v and admitsAll is %v, want %v and %v", then, now, got, gotAll, want, wantAll)
		}
	}
}
