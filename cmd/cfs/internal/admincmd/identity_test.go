package admincmd

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/pki"
)

// enrolledMachine returns the flags of a machine that has a certificate for a cluster.
func enrolledMachine(t *testing.T, clusterID string) *clientcmd.Identity {
	t.Helper()
	f := &clientcmd.Identity{TLS: true, Root: t.TempDir()}
	ca, err := pki.NewAuthority(clusterID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	store, err := pki.OpenStore(filepath.Join(f.Root, clusterID))
	if err != nil {
		t.Fatal(err)
	}
	key, err := store.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := pki.Sign(&ca, pki.Request{Who: cfs.Principal{ClusterID: clusterID, Role: cfs.RoleClient}, PublicKey: key}, time.Now())
	if err == nil {
		err = store.Save(cert, ca.Cert)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// A machine with certificates uses plain text only with --tls off.
func TestNoFallbackToPlainText(t *testing.T) {
	server := []string{newFake(t).addrs[1]}
	log := slog.New(slog.DiscardHandler)
	for _, clusterID := range []string{"", "fake", "other"} { // as --cluster-id says
		f := enrolledMachine(t, "lab")
		store, err := f.Open(t.Context(), server, clusterID, log)
		if store != nil || cfs.KindOf(err) != cfs.Denied || !strings.Contains(err.Error(), "--tls off") {
			t.Errorf("with cluster id %q: %v", clusterID, err)
		}
		f.TLS = false
		if store, err := f.Open(t.Context(), server, clusterID, log); store != nil || err != nil {
			t.Errorf("with --tls off and cluster id %q: %v", clusterID, err)
		}
	}
	f := enrolledMachine(t, "lab")
	f.TLS, f.Token = false, "cfs1."
	if _, err := f.Open(t.Context(), server, "", log); cfs.KindOf(err) != cfs.Usage {
		t.Errorf("a token and --tls off: %v", err)
	}
	f = &clientcmd.Identity{TLS: true, Root: t.TempDir()}
	if store, err := f.Open(t.Context(), server, "", log); store != nil || err != nil {
		t.Errorf("a machine without identities: %v", err)
	}
}
