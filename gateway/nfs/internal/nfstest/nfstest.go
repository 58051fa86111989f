// Package nfstest holds what the tests of the gateway's packages share. They run against a real
// single-node cluster:
//
//	func TestMain(m *testing.M) { nfstest.Main(m) }
package nfstest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// Key authenticates file handles.
const Key = "0123456789abcdef"

// Main runs a package's tests with a cluster. It panics if the cluster fails to start or stop.
func Main(m *testing.M) {
	if err := testcluster.Main(m.Run); err != nil {
		panic(err)
	}
}

// Servers returns the addresses of the cluster.
func Servers() []string { return []string{os.Getenv("CFS_SERVER")} }

// Connect returns a client of the cluster. It has write-behind, which a gateway must not rely on.
func Connect(t testing.TB, cfg client.Config) *client.Client {
	t.Helper()
	cfg.Servers, cfg.WriteBehind = Servers(), true
	c, err := client.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) }) // The test may have ended the session.
	return c
}

// Admin returns an administrator's client of the cluster.
func Admin(t testing.TB) *admin.Client {
	t.Helper()
	c, err := admin.New(admin.Config{Servers: Servers(), Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// NewDir creates a world-writable directory, and returns its name after a slash and its inode.
func NewDir(t testing.TB, c *client.Client, parent cfs.Ino) (string, cfs.Ino) {
	t.Helper()
	name := fmt.Sprintf("test-%x", rand.Uint64())
	a, err := c.Create(t.Context(), cfs.Cred{Enforce: true}, parent, name, cfs.ModeDir|0o777, 0, "", true)
	if err != nil {
		t.Fatal(err)
	}
	return "/" + name, a.Ino
}

// Metric returns the sum of a metric's series that have all the given label values.
func Metric(t testing.TB, g prometheus.Gatherer, name string, labels ...string) (sum float64) {
	t.Helper()
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.Metric {
			matches := 0
			for _, l := range m.Label {
				if slices.Contains(labels, l.GetValue()) {
					matches++
				}
			}
			if family.GetName() == name && matches == len(labels) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}
