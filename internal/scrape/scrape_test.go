package scrape

import (
	"bytes"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/pki/pkitest"
	"github.com/claudefs/claudefs/wire"
)

const text = `# HELP store_requests_total Shard requests.
store_requests_total{op="get"} 7
store_requests_total{op="put",kind="a}b {"} 2e3
store_requests_total_more 5
plain 3 1700000000
# TYPE wait_seconds histogram
wait_seconds_bucket{stage="queue",le="0.5"} 1
wait_seconds_bucket{stage="queue",le="+Inf"} 4
wait_seconds_sum{stage="queue"} 2.5
wait_seconds_count{stage="queue"} 4
`

func TestSum(t *testing.T) {
	samples, err := Parse(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, label string
		want        float64
		kind        cfs.Kind
	}{
		{"store_requests_total", `op="get"`, 7, 0},
		{"store_requests_total", "", 2007, 0},
		{"plain", "", 3, 0},
		{"wait_seconds_sum", `stage="queue"`, 2.5, 0},
		{"wait_seconds_count", "", 4, 0},
		{"wait_seconds_bucket", `le="0.5"`, 1, 0},
		{"store_requests", "", 0, cfs.NotFound},
		{"store_requests_total", `op="list"`, 0, cfs.NotFound},
	} {
		v, err := Sum(samples, c.name, c.label)
		if v != c.want || (err != nil) != (c.kind != 0) || err != nil && cfs.KindOf(err) != c.kind {
			t.Errorf("%s{%s}: %g, %v", c.name, c.label, v, err)
		}
	}
}

func TestSums(t *testing.T) {
	samples, err := Parse(strings.NewReader(`# HELP a_total Things.
# TYPE a_total counter
a_total 3
b_total{op="x y",path="}1"} 1.5e3
b_total{op="z"} 1 1700000000

`))
	if got := Sums(samples); err != nil || got["a_total"] != 3 || got["b_total"] != 1501 || len(got) != 2 {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestParseRefuses(t *testing.T) {
	for _, bad := range []string{"a", "a x", "a{", "plain ", "plain x", `plain{a="b"}`} {
		if s, err := Parse(strings.NewReader(bad)); cfs.KindOf(err) != cfs.Corrupt {
			t.Errorf("%q: %v, %v", bad, s, err)
		}
	}
}

func TestRead(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/metrics" {
			http.Error(w, "no", http.StatusNotFound)
			return
		}
		w.Write([]byte(text))
	}))
	addr := strings.TrimPrefix(srv.URL, "http://")
	samples, err := Read(t.Context(), addr, "")
	if v, serr := Sum(samples, "plain", ""); v != 3 || err != nil || serr != nil {
		t.Errorf("%g, %v, %v", v, err, serr)
	}
	srv.Close()
	if _, err := Read(t.Context(), addr, ""); cfs.KindOf(err) != cfs.Unavailable {
		t.Errorf("nobody there: %v", err)
	}
}

// A server with certificates answers who has one of its cluster, and tells others why not.
func TestServerJudges(t *testing.T) {
	ca, err := pki.NewAuthority("one", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	signed := func(role cfs.Role, node cfs.NodeID) *pki.Store {
		return pkitest.Signed(t, &ca, cfs.Principal{ClusterID: "one", Role: role, Node: node}, time.Now(), 0)
	}
	server, good, revoked := signed(cfs.RoleStorage, 1), signed(cfs.RoleClient, 0), signed(cfs.RoleClient, 0)
	security := &wire.TLS{Config: server.Config, Judge: func(certs []*x509.Certificate) (cfs.Principal, error) {
		who, err := server.Judge(certs, time.Now())
		if err == nil && who.Key == revoked.Identity().Who.Key {
			err = cfs.Errorf("certificate", cfs.Denied, "it was revoked")
		}
		return who, err
	}}
	ln, err := wire.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	sick := cfs.Errorf("here", cfs.Unavailable, "no quorum")
	stop := Server{Registry: prometheus.NewRegistry(), Healthy: func() error { return sick }, TLS: security, Logger: slog.New(slog.DiscardHandler)}.Serve(ln)
	defer stop()
	addr := ln.Addr().String()
	samples, err := Read(t.Context(), addr, good.Dir())
	if v, serr := Sum(samples, "go_goroutines", ""); v < 1 || err != nil || serr != nil {
		t.Errorf("%g, %v, %v", v, err, serr)
	}
	if _, err := Read(t.Context(), addr, revoked.Dir()); cfs.KindOf(err) != cfs.Denied || !strings.Contains(err.Error(), "it was revoked") {
		t.Errorf("revoked: %v", err)
	}
	if _, err := Read(t.Context(), addr, ""); cfs.KindOf(err) != cfs.Unavailable || !strings.Contains(err.Error(), "HTTPS") {
		t.Errorf("not encrypted: %v", err)
	}
	if _, err := Read(t.Context(), addr, t.TempDir()); cfs.KindOf(err) != cfs.NotFound {
		t.Errorf("no identity: %v", err)
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: good.Config()}
	resp, err := (&http.Client{Transport: transport}).Get("https://" + addr + "/healthz")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("healthz says %s", resp.Status)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(text), "plain", "")
	f.Add([]byte("a 1\nb{c=\"d\"} 2\n"), "b", "c")
	f.Add([]byte("a{} 1"), "a", "{")
	f.Add([]byte("}{ 1"), "", "")
	f.Fuzz(func(t *testing.T, raw []byte, name, label string) {
		samples, err := Parse(bytes.NewReader(raw))
		if err != nil && cfs.KindOf(err) != cfs.Corrupt && cfs.KindOf(err) != cfs.IO {
			t.Errorf("%v", err)
		}
		if v, err := Sum(samples, name, label); err != nil && v != 0 {
			t.Errorf("%g with %v", v, err)
		}
	})
}
