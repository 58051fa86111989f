package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// creatorsFixture is a state with a CA, at the level that records the creators of tokens.
type creatorsFixture struct{ *harness }

func newCreatorsFixture(t *testing.T) creatorsFixture {
	h := newHarness(t)
	h.lead(1, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelDurability})
	h.lead(1, cfs.Op{Kind: cfs.OpSetCA, CA: cfs.CA{Cert: []byte("cert"), Key: []byte("key")}})
	return creatorsFixture{h}
}

func (f creatorsFixture) create(id string, creator int, role cfs.Role) cfs.Kind {
	k := token(id, 1, 100)
	k.Creator, k.Role = enrolled(creator).Key, role
	return f.lead(1, cfs.Op{Kind: cfs.OpAddToken, Token: k})
}

func (f creatorsFixture) use(id string, holder cfs.Enrolled) cfs.Kind {
	return f.lead(1, cfs.Op{Kind: cfs.OpUseToken, Token: token(id, 1, 0), Enrolled: holder})
}

func TestRevocationCancelsTheKeysTokens(t *testing.T) {
	f := newCreatorsFixture(t)
	f.create("stolen", 1, cfs.RoleAdmin)
	f.create("other", 2, cfs.RoleAdmin)
	f.lead(1, cfs.Op{Kind: cfs.OpRevoke, Name: enrolled(1).Key})
	if got := f.use("stolen", enrolled(3)); got != cfs.Denied {
		t.Errorf("the revoked key's token: %v", got)
	}
	if got := f.create("late", 1, cfs.RoleAdmin); got != cfs.Denied {
		t.Errorf("a token that is committed after the revocation: %v", got)
	}
	if got := f.use("other", enrolled(3)); got != cfs.KindOK {
		t.Errorf("another key's token: %v", got)
	}
	checkSound(t, f.harness)
}

func TestReplacedServerKeepsItsTokens(t *testing.T) {
	f := newCreatorsFixture(t)
	server := func(n int) cfs.Enrolled { return cfs.Enrolled{Key: enrolled(n).Key, Node: 4} }
	f.create("first", 9, cfs.RoleStorage)
	f.use("first", server(1))
	f.create("fleet", 1, cfs.RoleClient)
	f.create("second", 9, cfs.RoleStorage)
	f.use("second", server(2))
	if _, revoked := inspect(f.kv).config().KeyStatus(enrolled(1).Key); !revoked {
		t.Fatal("the server's first key still works")
	}
	if got := f.use("fleet", enrolled(3)); got != cfs.KindOK {
		t.Errorf("a token from before the replacement: %v", got)
	}
}

func TestKeyCannotHideItsCreator(t *testing.T) {
	f := newCreatorsFixture(t)
	for _, step := range []struct{ creator, key, want int }{
		{1, 2, 1},
		{2, 2, 1}, // its own token
		{2, 3, 2},
		{3, 2, 1}, // that of its descendant
		{9, 2, 9}, // that of another administrator
	} {
		f.create("t", step.creator, cfs.RoleAdmin)
		f.use("t", enrolled(step.key))
		holder, _ := inspect(f.kv).config().KeyStatus(enrolled(step.key).Key)
		if holder == nil || holder.Creator != enrolled(step.want).Key {
			t.Errorf("key %d with a token of key %d is enrolled as %+v, want creator %d", step.key, step.creator, holder, step.want)
		}
	}
}

// Without the administrator's record, the keys that came from it would seem unrelated to its
// creator.
func TestFullListOfKeysKeepsAnAdministratorsCreator(t *testing.T) {
	f := newCreatorsFixture(t)
	f.create("t", 1, cfs.RoleAdmin)
	f.use("t", enrolled(2))
	f.index++
	fill := newTx(f.kv, f.index)
	for i := range config.MaxEnrolled - 1 {
		k := enrolled(100 + i)
		k.Role, k.AtNS = cfs.RoleClient, 7
		fill.set(schema.EnrolledKey(k.Key), schema.EncodeEnrolled(&k))
	}
	fill.SetCounter(schema.Applied, f.index)
	if err := fill.Commit(f.kv); err != nil {
		t.Fatal(err)
	}
	f.create("t", 2, cfs.RoleClient)
	if got := f.use("t", enrolled(3)); got != cfs.KindOK {
		t.Fatalf("an enrolment in a full list: %v", got)
	}
	if holder, _ := inspect(f.kv).config().KeyStatus(enrolled(2).Key); holder == nil {
		t.Error("the oldest key was evicted although it links two others")
	}
}
