package kubesecret

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/pki"
)

func TestRenewedIdentityReachesTheNextPod(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	stored, patches := []byte("{}"), 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPatch {
			stored, _ = io.ReadAll(r.Body)
			patches++
		}
		w.Write(stored)
	}))
	defer server.Close()
	newPod := func() *Secret {
		s := &Secret{client: server.Client(), url: server.URL, tokenFile: os.DevNull, dir: t.TempDir()}
		must(s.Load(t.Context()))
		return s
	}
	first := newPod()
	for _, content := range []string{"enrolled", "enrolled", "renewed"} {
		for _, name := range identityFiles {
			must(os.WriteFile(filepath.Join(first.dir, name), []byte(content), 0o600))
		}
		must(first.Load(t.Context())) // A restarted container must keep its newer files.
		must(first.Save(t.Context()))
	}
	got, err := os.ReadFile(filepath.Join(newPod().dir, pki.CertFile))
	if string(got) != "renewed" || patches != 2 {
		t.Errorf("got %q, %v after %d patches; want the renewed certificate after 2", got, err, patches)
	}
}
