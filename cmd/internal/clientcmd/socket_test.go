package clientcmd

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
)

func TestServerSocketSelectsTheServersIdentity(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dataDir := t.TempDir()
	servers := []string{"unix:" + filepath.Join(dataDir, "node.sock"), "storage-2:9400"}
	f := &Identity{TLS: true, Root: t.TempDir()}
	if store, err := f.Open(t.Context(), servers, "lab", nil); store != nil || err != nil {
		t.Fatalf("for a server without TLS: %v, %v", store, err)
	}

	own, err := pki.OpenStore(filepath.Join(dataDir, identity.ServerDir))
	must(err)
	ca, err := pki.NewAuthority("lab", time.Now())
	must(err)
	key, err := own.PublicKey()
	must(err)
	cert, err := pki.Sign(&ca, pki.Request{Who: cfs.Principal{ClusterID: "lab", Role: cfs.RoleStorage, Node: 1}, Name: "node 1", PublicKey: key}, time.Now())
	must(err)
	must(own.Save(cert, ca.Cert))
	if store, err := f.Open(t.Context(), servers, "lab", nil); err != nil || store == nil || store.Dir() != own.Dir() {
		t.Errorf("for a server with TLS: %v, %v", store, err)
	}
	f.TLS = false
	if _, err := f.Open(t.Context(), servers, "lab", nil); cfs.KindOf(err) != cfs.Usage {
		t.Errorf("with --tls off: %v", err)
	}
	f.Admin = true // The server forwards an administrator's requests.
	if _, err := f.Open(t.Context(), servers, "lab", nil); err != nil {
		t.Errorf("for an administrator with --tls off: %v", err)
	}
}
