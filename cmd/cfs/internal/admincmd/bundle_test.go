package admincmd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
)

func TestBundle(t *testing.T) { inBubble(t, testBundle) }

func testBundle(t *testing.T) {
	const bootstrap = "the-bootstrap-secret-of-this-test-0123456789"
	configure := func(c *node.Config) { c.BootstrapToken = bootstrap }
	cluster := testcluster.New(t, testcluster.Options{World: testWorld, Servers: 3, TLS: true, Configure: configure})
	r := &adminRun{Client: cluster.Admin, ctx: t.Context()}
	token, err := r.CreateToken(r.ctx, cfs.RoleAdmin, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	check := func(want ...string) {
		t.Helper()
		b, packed := &bundle{files: map[string][]byte{}}, &bytes.Buffer{}
		b.add("url", []byte(`Post "https://user:hunter2@collector/hunter2?key=hunter2": refused`), nil)
		if err := errors.Join(b.collect(r), b.write(packed, "b", time.Now())); err != nil {
			t.Fatal(err)
		}
		text := unpack(t, packed)
		for _, s := range append(want, "b/node-1/log.txt", "msg=serving", "claudefs_wire_connections", "token create", `"https://collector"`) {
			if !strings.Contains(text, s) {
				t.Errorf("the bundle lacks %q; missing: %q", s, b.missing)
			}
		}
		for _, secret := range []string{token.Token, bootstrap, "PRIVATE KEY", "hunter2"} {
			if strings.Contains(text, secret) {
				t.Errorf("the bundle has the secret %q", secret)
			}
		}
	}
	check("b/node-3/settings.txt", "b/clients.json", "b/volumes.json")
	cluster.Servers[1].Kill()
	cluster.Servers[2].Kill()
	check("no quorum", "node-3 is missing", "clients.json is missing")
}

// unpack returns the names and contents of an archive's files.
func unpack(t *testing.T, packed io.Reader) string {
	var text strings.Builder
	plain, err := gzip.NewReader(packed)
	for archive := tar.NewReader(plain); err == nil; {
		var h *tar.Header
		if h, err = archive.Next(); err == nil {
			text.WriteString(h.Name)
			_, err = io.Copy(&text, archive)
		}
	}
	if err != io.EOF {
		t.Fatal(err)
	}
	return text.String()
}
