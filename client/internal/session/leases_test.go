package session

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestLeasesIgnoreResponsesOfEarlierGenerations(t *testing.T) {
	l := newLeases(func() int64 { return 0 })
	l.begin(1, 5)
	first := l.State().LeaseGen
	l.renew(first, 100, time.Hour)
	if st := l.State(); st.ReadUntil != 100+int64(leaseTime) || st.ExclusiveUntil != 100+int64(sessionTime) {
		t.Errorf("after a heartbeat: %+v", st)
	}
	dropped := 0
	m := &Manager{Leases: l, hooks: Hooks{EpochEnded: func(uint64, time.Duration) {
		if dropped++; l.State().Epoch != 5 || l.State().ReadUntil != 0 {
			t.Errorf("while the caches are dropped: %+v", l.State())
		}
	}}}
	m.noteEpoch(first, 6)
	m.noteEpoch(first, 5)
	l.renew(first, 200, time.Second)
	if st := l.State(); dropped != 1 || st.Epoch != 6 || st.ReadUntil != 0 || st.ExclusiveUntil != 100+int64(sessionTime) {
		t.Errorf("after a new epoch and late responses: %+v, %d invalidations", st, dropped)
	}
	if l.begin(2, 0); l.State().ExclusiveUntil != 0 {
		t.Errorf("a new session has %+v", l.State())
	}
}

func TestRecallIsServedOnceAndAcknowledgedInItsEpoch(t *testing.T) {
	l := newLeases(nil)
	l.begin(1, 5)
	if !l.claim(5, 1) || l.claim(5, 1) || l.claim(4, 2) || !l.claim(5, 2) {
		t.Fatal("a repeated or old recall was claimed, or a new one was not")
	}
	l.Acknowledge(5, &wirepb.Ack{Id: 1})
	if _, acks := l.takeAcks(true); len(acks) != 1 {
		t.Errorf("acknowledgements: %v", acks)
	}
	l.begin(1, 6)
	l.Acknowledge(5, &wirepb.Ack{Id: 2})
	if _, acks := l.takeAcks(true); len(acks) != 0 {
		t.Errorf("the new epoch acknowledges %v", acks)
	}
}

func TestRecallIsServedAgainIfItsAckWasDropped(t *testing.T) {
	l := newLeases(nil)
	l.begin(1, 1)
	l.acks = make([]*wirepb.Ack, maxAcks)
	for range 2 {
		if !l.claim(1, 7) {
			t.Fatal("not served again")
		}
		l.Acknowledge(1, &wirepb.Ack{Id: 7})
	}
}
