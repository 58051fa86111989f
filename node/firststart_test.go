package node

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta"
)

// seedConfigs returns the configurations of three seeds with one master key.
func seedConfigs(t *testing.T, tls bool) []Config {
	keys, addrs := masterkey.NewRing(randomKey(t)), freeAddrs(t, 3)
	configs := make([]Config, len(addrs))
	for i := range configs {
		cfg := aloneConfig(t, t.TempDir())
		cfg.NodeID, cfg.Listen, cfg.Seeds = cfs.NodeID(i+1), addrs[i], addrs
		cfg.MasterKeys, cfg.TLS = keys, tls
		if tls {
			cfg.BootstrapToken = testSecret
		}
		configs[i] = cfg
	}
	return configs
}

func withOtherKey(t *testing.T, cfg Config) Config {
	cfg.MasterKeys = masterkey.NewRing(randomKey(t))
	return cfg
}

func awaitFormed(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		testkit.Eventually(t, "the seed takes part", func() bool {
			m := n.raft.Map()
			return len(m.Devices) >= len(nodes) && n.raft.raft.Load().TakesPart() && (m.CA != "" || m.TLSOff)
		})
	}
}

func TestWrongKeyAtFirstStartIsCorrected(t *testing.T) {
	for name, tls := range map[string]bool{"plain": false, "tls": true} {
		t.Run(name+"/last seed", func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := seedConfigs(t, tls)
				first, second := start(t, c[0]), start(t, c[1])
				if err := runToFailure(t, withOtherKey(t, c[2])); !strings.Contains(err.Error(), "wrong master key") {
					t.Fatal(err)
				}
				awaitFormed(t, first, second, start(t, c[2]))
			})
		})
		t.Run(name+"/first seed", func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := seedConfigs(t, tls)
				wrong := start(t, withOtherKey(t, c[0]))
				if tls {
					wantError(t, runToFailure(t, c[1]), cfs.Conflict, "wrong master key")
				}
				check(t, wrong.Close())
				awaitFormed(t, start(t, c[0]), start(t, c[1]), start(t, c[2]))
			})
		})
	}
}

func TestReplicaThatVotedKeepsItsKey(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := seedConfigs(t, false)
		first, second := start(t, c[0]), start(t, c[1])
		testkit.Eventually(t, "the seed has voted", second.raft.raft.Load().HasLeader)
		check(t, second.Close())
		// A crash may come before node.json records anything, so the log alone must decide.
		check(t, second.dir.change(func(s *state) bool {
			s.Replica, s.MasterKey = false, masterkey.Fingerprint{}
			return true
		}))
		wantError(t, runToFailure(t, withOtherKey(t, c[1])), cfs.Denied, "wrong master key")
		if blank, err := raftmeta.IsBlank(second.raftDir()); blank || err != nil {
			t.Fatalf("the replica is blank: %v", err)
		}
		awaitFormed(t, first, start(t, c[1]), start(t, c[2]))
	})
}

func TestStatusNamesAwaitedSeeds(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := seedConfigs(t, false)
		start(t, c[0])
		a := dialAdmin(t, c[0].Seeds[:1])
		s, err := a.Status(t.Context())
		check(t, err)
		if step := s.Health.Reasons[0].NextStep; len(s.Nodes) != 3 || !strings.Contains(step, c[1].Listen) || !strings.Contains(step, c[2].Listen) {
			t.Errorf("%d nodes; next step: %s", len(s.Nodes), step)
		}
		start(t, c[1])
		testkit.Eventually(t, "the status has the address of the last seed", func() bool {
			s, err := a.Status(t.Context())
			return err == nil && s.Leader != 0 && len(s.Nodes) == 3 && s.Nodes[2].Addr == c[2].Listen
		})
	})
}

func TestBootstrapSecretThatIsAPath(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cfg := aloneConfig(t, t.TempDir())
		cfg.TLS, cfg.BootstrapToken = true, filepath.Join(t.TempDir(), "secret")
		check(t, start(t, cfg).Close())
		check(t, os.WriteFile(cfg.BootstrapToken, []byte("text"), 0o600))
		var log bytes.Buffer
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		check(t, start(t, cfg).Close())
		if !strings.Contains(log.String(), "the path of a file") {
			t.Errorf("no warning for an existing cluster:\n%s", &log)
		}
		fresh := aloneConfig(t, t.TempDir())
		fresh.TLS, fresh.BootstrapToken = true, cfg.BootstrapToken
		wantError(t, runToFailure(t, fresh), cfs.Usage, "write @ before the path")
	})
}
