package auth

import (
	"crypto/rand"
	"log/slog"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestEncryptionWaitsForEveryServer(t *testing.T) {
	key, err := masterkey.Parse([]byte(rand.Text() + "-" + rand.Text()))
	if err != nil {
		t.Fatal(err)
	}
	log, server := controltest.New(t), &wirepb.ServerKeys{Node: 2}
	d := NewDataKeys(log, DataKeysConfig{
		MasterKeys: masterkey.NewRing(key), Logger: slog.New(slog.DiscardHandler),
		Reports: func() []*wirepb.ServerKeys { return []*wirepb.ServerKeys{server} },
		Current: func() (id cfs.KeyID, master masterkey.Fingerprint) {
			if id = log.Map().Encryption.Key; id != 0 {
				master = key.Fingerprint()
			}
			return id, master
		},
	})
	wantKey := func(step string, err error, want cfs.KeyID) {
		t.Helper()
		if got := log.Map().Encryption.Key; err != nil || got != want {
			t.Fatalf("%s: key %d, %v, want key %d", step, got, err, want)
		}
	}
	wantKey("a silent server", d.AdoptMasterKey(t.Context()), 0)
	server.Report = &wirepb.KeyReport{}
	wantKey("a server without the key", d.AdoptMasterKey(t.Context()), 0)
	server.Report.MasterKey = key.Fingerprint().Bytes()
	wantKey("all servers ready", d.AdoptMasterKey(t.Context()), 1)
	wantKey("a rotation", d.rotate(t.Context(), 1), 2)
	wantKey("its retry", d.rotate(t.Context(), 1), 2)
}

func TestSessionIsBoundToItsFirstKey(t *testing.T) {
	s := NewSessionKeys([]fsm.Session{{ID: 1}})
	for _, step := range []struct {
		key  string
		want cfs.Kind
	}{{"a", cfs.KindOK}, {"b", cfs.Denied}, {"", cfs.KindOK}, {"a", cfs.KindOK}} {
		if open, err := s.Check(1, &wire.Peer{Key: step.key}); !open || cfs.KindOf(err) != step.want {
			t.Errorf("key %q: %v, %v, want %v", step.key, open, err, step.want)
		}
	}
	s.Remove(1)
	if open, err := s.Check(1, &wire.Peer{Key: "a"}); open || err != nil {
		t.Errorf("a removed session: %v, %v", open, err)
	}
}
