package link

import (
	"context"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestRefusalEndsWhenThePeerLeaves(t *testing.T) { inBubble(t, testRefusalEndsWhenThePeerLeaves) }

func testRefusalEndsWhenThePeerLeaves(t *testing.T) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	a.invite(time.Hour) // cancels the token that b has
	la, lb := a.start(addr, func(c *Config) { c.Timeout = 2 * time.Second }), b.start(addr)
	awaitRefusal(t, "replaced by a newer one", la)
	lb.Close()
	if s := awaitError(t, la, "waiting for b"); s.Refused {
		t.Errorf("status: %+v", s)
	}
}

func TestRefusalEndsWithANewPairing(t *testing.T) { inBubble(t, testRefusalEndsWithANewPairing) }

func testRefusalEndsWithANewPairing(t *testing.T) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	token := a.invite(time.Hour)
	paired := make(chan struct{})
	ctx, release := context.WithCancel(t.Context())
	defer release()
	la := a.start(addr, func(c *Config) {
		c.Check = func(p Peer) error {
			if p.Pairing == Admit || ctx.Err() != nil {
				return nil
			}
			close(paired)
			<-ctx.Done() // holds the handshake before its end
			return cfs.Canceled
		}
	})
	lb := b.start(addr)
	awaitRefusal(t, "replaced by a newer one", la)
	b.join(token)
	lb.Reconnect()
	<-paired
	if s := la.Status(); s.Refused {
		t.Errorf("the paired site is still refused: %v", s.Err)
	}
}
