package node

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
)

// testSecret is the bootstrap secret of test clusters.
const testSecret = "0123456789abcdef"

// generatedSecret returns the secret that node 1 has generated, and checks its file's mode.
func generatedSecret(t *testing.T, first Config) string {
	t.Helper()
	path := filepath.Join(first.DataDir, secretFile)
	raw, err := os.ReadFile(path)
	check(t, err)
	info, err := os.Stat(path)
	check(t, err)
	secret := strings.TrimSpace(string(raw))
	if info.Mode() != 0o600 || len(secret) < 26 {
		t.Fatalf("the secret has %d characters and mode %v", len(secret), info.Mode())
	}
	return secret
}

func withSecret(cfg Config, secret string) Config {
	cfg.BootstrapToken = secret
	return cfg
}

func TestNode1GeneratesTheSecret(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := seedConfigs(t, true)
		c[0].BootstrapToken = ""
		var log bytes.Buffer
		logged := c[0]
		logged.Logger = slog.New(slog.NewTextHandler(&log, nil))
		check(t, start(t, logged).Close())
		secret := generatedSecret(t, c[0])
		if text := log.String(); !strings.Contains(text, filepath.Join(c[0].DataDir, secretFile)) || strings.Contains(text, secret) {
			t.Errorf("the log must name the file, but not the secret:\n%s", text)
		}

		first := start(t, c[0]) // A restart keeps the secret.
		wantError(t, runToFailure(t, withSecret(c[1], "")), cfs.Usage, whereSecretIs)
		wantError(t, runToFailure(t, withSecret(c[1], "wrong")), cfs.Denied, whereSecretIs)
		if pki.Exists(filepath.Join(c[1].DataDir, IdentityDir)) {
			t.Fatal("a server without the secret has a certificate")
		}
		nodes := []*Node{first, start(t, withSecret(c[1], secret)), start(t, withSecret(c[2], secret))}
		awaitFormed(t, nodes...)

		// The secret does not readmit a seed that has lost its directory.
		check(t, nodes[2].Close())
		wiped, blank := withSecret(c[2], secret), aloneConfig(t, t.TempDir())
		wiped.DataDir, wiped.Devices = blank.DataDir, blank.Devices
		wantError(t, runToFailure(t, wiped), cfs.Denied, "needs a token")
	})
}

func TestFormedClusterNeedsNoSecret(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := seedConfigs(t, true)
		nodes := []*Node{start(t, c[0]), start(t, c[1]), start(t, c[2])}
		awaitFormed(t, nodes...)
		testkit.Eventually(t, "node 1 has handed the CA over", func() bool {
			ca, err := nodes[0].trust.store.Authority()
			return err == nil && ca.Key == nil
		})
		for i := range nodes {
			check(t, nodes[i].Close())
			nodes[i] = start(t, withSecret(c[i], ""))
			awaitFormed(t, nodes...)
			wantNoSecretFile(t, c[i])
		}
	})
}

func TestSingleOrPlainServerGeneratesNoSecret(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		single := aloneConfig(t, t.TempDir())
		single.TLS = true
		for _, cfg := range []Config{single, seedConfigs(t, false)[0]} {
			check(t, start(t, cfg).Close())
			wantNoSecretFile(t, cfg)
		}
	})
}

func TestEmptySecretFileIsReplaced(t *testing.T) {
	cfg := Config{DataDir: t.TempDir()}
	path := filepath.Join(cfg.DataDir, secretFile)
	check(t, os.WriteFile(path, []byte("\n"), 0o644))
	secret, err := loadOrCreateSecret(path)
	check(t, err)
	if stored := generatedSecret(t, cfg); stored != secret {
		t.Errorf("the file has %q, want %q", stored, secret)
	}
}

func wantNoSecretFile(t *testing.T, cfg Config) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(cfg.DataDir, secretFile)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("node %d has a secret's file: %v", cfg.NodeID, err)
	}
}
