package ticket

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestTicketDependsOnAllItsInputs(t *testing.T) {
	seen := map[cfs.Ticket]bool{}
	for n := range uint64(32) {
		key, _ := Key([]byte{byte(n & 1)}, &cfs.Grant{ID: cfs.GrantID(n & 2), Generation: n & 4})
		issuer, err := NewIssuer(key)
		if err != nil {
			t.Fatal(err)
		}
		stripe := cfs.StripeID{Session: cfs.SessionID(n & 8), Counter: n & 16}
		got := issuer.Issue(stripe)
		if seen[got] || !issuer.Valid(stripe, got[:]) || issuer.Valid(stripe, got[:15]) || issuer.Valid(stripe, nil) {
			t.Errorf("inputs %05b: ticket %x repeats, or is verified wrongly", n, got)
		}
		seen[got] = true
	}
}
