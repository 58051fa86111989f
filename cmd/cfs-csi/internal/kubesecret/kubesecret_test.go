package kubesecret

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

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

func TestReplicaLoadsNewerIdentity(t *testing.T) {
	certificate := func(issued time.Time) []byte {
		template := &x509.Certificate{NotBefore: issued}
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	older, newer := certificate(time.Unix(1e9, 0)), certificate(time.Unix(2e9, 0))
	for _, c := range []struct{ own, stored []byte }{{older, newer}, {newer, older}} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(object{Data: map[string][]byte{pki.CertFile: c.stored}})
		}))
		defer server.Close()
		s := &Secret{client: server.Client(), url: server.URL, tokenFile: os.DevNull, dir: t.TempDir()}
		file := filepath.Join(s.dir, pki.CertFile)
		err := errors.Join(os.WriteFile(file, c.own, 0o600), s.Load(t.Context()))
		if got, _ := os.ReadFile(file); err != nil || !bytes.Equal(got, newer) {
			t.Errorf("the directory has the older certificate; error: %v", err)
		}
	}
}
