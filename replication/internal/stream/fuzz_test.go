package stream

import (
	"context"
	"errors"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// FuzzServe checks that no request harms the site that serves it.
func FuzzServe(f *testing.F) {
	for v := verbStatus; v <= verbOrigins; v++ {
		f.Add(repl.Encode(&request{
			verb: v, withOrigins: true, pairing: testPairing, stream: testPairing, position: 1, ino: 3, inos: []cfs.Ino{2}, have: make([]cfs.Version, 1),
			places: []repl.Place{{Dir: 1, Name: "d"}}, extents: []cfs.Extent{{Kind: cfs.ExtentStripe, Len: 1, StripeLen: 1}},
		}))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		s, _ := newPair(t)
		s.sh("mkdir d; write d/f 1")
		before := s.dump(nil)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		if req := (request{}); repl.Decode(b, &req) == nil && req.verb == verbPull {
			cancel() // It could wait.
		}
		if out, err := s.source.Serve(ctx, b); err == nil && out[0] != dataMark && repl.Decode(out, &response{}) != nil {
			t.Errorf("invalid response %x", out)
		}
		if s.wantSound(); s.dump(nil) != before {
			t.Error("a request has changed the tree")
		}
	})
}

// FuzzResponses damages one record or response of the peer. The site must stay a valid tree, and go
// on to receive later changes.
func FuzzResponses(f *testing.F) {
	for i := range uint8(24) {
		f.Add(i, uint16(i)*7, []byte{i, 1}, i%2 == 0)
	}
	f.Fuzz(func(t *testing.T, which uint8, at uint16, patch []byte, resync bool) {
		a, b := newPair(t)
		a.sh("mkdir d; mkdir e; write d/f 1")
		drain(a, b)
		a.sh("mv d e/d; write e/d/f 2; ln e/d/f g; setxattr g user.x; write h 3; rm h")
		b.sh("write d/f 4; mv e d/e")
		if a.writeBlocks("large", 0, 2, 1); resync {
			a.loseOutbox()
		}
		count := uint8(0)
		a.afterServe = func(req *request, response []byte) ([]byte, error) {
			if req.verb == verbRead || req.verb == verbAck || req.verb == verbBegin {
				return response, nil
			}
			if count++; count == which+1 {
				copy(response[int(at)%len(response):], patch)
			}
			return response, nil
		}
		for worked, steps := true, 0; worked; steps++ {
			var err error
			worked, err = b.step(3)
			if ahead, ok := errors.AsType[*ClockError](err); ok {
				b.configure(func(c *repl.Config) { c.Clock = ahead.Time })
			}
			if worked = worked || err != nil; steps > 1000 {
				t.Fatalf("the stream is stuck: %v", err)
			}
		}
		a.afterServe = nil
		a.sh("write last 5")
		b.catchUp()
		if b.wantSound(); b.ino("last") == 0 {
			t.Error("a later change has not arrived")
		}
	})
}
