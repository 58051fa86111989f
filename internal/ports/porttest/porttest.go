// Package porttest gives tests addresses for servers that start later, or stop and start again.
package porttest

import (
	"testing"

	"github.com/claudefs/claudefs/internal/ports"
)

// Addr returns a loopback HOST:PORT that is reserved until the test ends.
func Addr(t testing.TB) string {
	t.Helper()
	r, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Release)
	return r.Addr
}
