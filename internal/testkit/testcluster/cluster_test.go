package testcluster

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t *testing.T, c *Cluster) {
	_, err := c.NewClient(t, client.Config{}).Create(t.Context(), cfs.Cred{}, cfs.RootIno, "file", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
}

func wantFile(t *testing.T, c *Cluster) {
	_, err := c.NewClient(t, client.Config{}).Lookup(t.Context(), cfs.RootIno, "file")
	must(t, err)
}

func TestRealServerRestarts(t *testing.T) {
	c := New(t, Options{TLS: true})
	create(t, c)
	c.Servers[0].Start()
	wantFile(t, c)
}

func TestSimulatedSites(t *testing.T) {
	for _, tls := range []bool{false, true} {
		t.Run(fmt.Sprint("tls=", tls), func(t *testing.T) {
			simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
				a, b := New(t, Options{World: w, Name: "a", Servers: 3, TLS: tls}), New(t, Options{World: w, Name: "b"})
				_, err := Pair(t.Context(), a, b)
				must(t, err)
				_, err = a.Join(t.Context())
				must(t, err)
				create(t, a)
				for _, s := range a.Servers {
					s.CutPower()
				}
				for _, s := range a.Servers {
					s.Start()
				}
				_, err = b.Admin.WaitForReplication(t.Context(), timeout, func(admin.Progress) {})
				must(t, err)
				wantFile(t, b)
			})
		})
	}
}
