package policy

import (
	"errors"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

func sampleGrant() repl.Policy {
	return repl.Policy{
		PolicyKey: repl.PolicyKey{Grant: "team"}, Version: repl.Vector{3, 4},
		Paths:     []repl.GrantPath{{Root: 7, Path: "/a/b", Mode: cfs.GrantReadWrite}},
		Ancestors: []cfs.GrantAncestor{{Path: "/", Ino: cfs.RootIno}, {Path: "/a", Ino: 6}},
	}
}

func TestInvalidPolicyIsRefused(t *testing.T) {
	for name, damage := range map[string]func(*repl.Policy){
		"":         func(*repl.Policy) {},
		"name":     func(p *repl.Policy) { p.Grant = "" },
		"two keys": func(p *repl.Policy) { p.Dir = 5 },
		"version":  func(p *repl.Policy) { p.Version[0] = 1 << 63 },
		"mode":     func(p *repl.Policy) { p.Paths[0].Mode = cfs.GrantClosing },
		"path":     func(p *repl.Policy) { p.Paths[0].Path = "/a/../b" },
		"ancestor": func(p *repl.Policy) { p.Ancestors[1].Ino = 0 },
	} {
		p := sampleGrant()
		damage(&p)
		if _, err := decodePage(repl.Encode(&page{policies: []record{{Policy: p}}})); errors.Is(err, cfs.BadRequest) != (name != "") {
			t.Errorf("%q: got %v", name, err)
		}
	}
}

func emptySite(f *testing.F) fsm.Replica {
	store := kv.NewMem()
	b := store.NewBatch()
	if err := errors.Join(fsm.Bootstrap(b, "test", 1), b.Commit(), b.Close()); err != nil {
		f.Fatal(err)
	}
	return fsm.NewReplica(store.View())
}

// FuzzMessages checks that any request gets a valid page, and that any page leads to valid plans.
func FuzzMessages(f *testing.F) {
	local := emptySite(f)
	f.Add(repl.Encode(&Request{Pairing: 1, Epoch: 1, after: cursor{from: []byte("rv")}}))
	f.Add(repl.Encode(&page{policies: []record{
		{sampleGrant(), []repl.Regain{{Root: 7, After: repl.Vector{2, 4}}}},
		{Policy: repl.Policy{PolicyKey: repl.PolicyKey{Dir: 7, Kind: cfs.OwnerUser, ID: 1}}},
	}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r := new(Request); repl.Decode(b, r) == nil {
			if _, err := decodePage(Serve(local, r)); err != nil {
				t.Fatal(err)
			}
		}
		got, err := decodePage(b)
		if err != nil {
			return
		}
		table := &peerTable{}
		for _, x := range got.policies {
			table.put(entry{record: x, read: got.now})
			p := newPlanner(local, table)
			plan := p.quota
			if x.Dir == 0 {
				plan = p.grant
			}
			if c := plan(x.PolicyKey); !c.now.Valid() {
				t.Fatalf("%s leads to %+v", p.describe(x.PolicyKey, "here", "there"), c.now)
			}
		}
	})
}
