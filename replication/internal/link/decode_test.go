package link

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/replication/internal/relay"
)

// frame returns a header that announces length bytes, and the first chunk of them.
func frame(typ frameType, kind cfs.Kind, id uint64, length uint32) []byte {
	b := binary.LittleEndian.AppendUint32([]byte{byte(typ), byte(kind), 0, 0}, length)
	return append(binary.LittleEndian.AppendUint64(b, id), make([]byte, min(length, chunkBytes))...)
}

// scriptedConn is a peer that sends fixed bytes and discards what it receives.
type scriptedConn struct{ io.Reader }

func (scriptedConn) Queue(p []byte) (int, error) { return len(p), nil }
func (scriptedConn) Flush() error                { return nil }

// runLane feeds input to a lane that waits for the response to call 1, and whose handlers never
// respond. It returns the reason why the lane ended.
func runLane(input []byte) error {
	ctx, fail := context.WithCancelCause(context.Background())
	l := newLane(ctx, fail, scriptedConn{bytes.NewReader(input)}, func(context.Context, []byte) ([]byte, error) {
		<-ctx.Done()
		return nil, nil
	})
	l.slots <- struct{}{}
	l.calls[1] = make(chan envelope, 1)
	l.run()
	return context.Cause(ctx)
}

func TestMalformedFrames(t *testing.T) {
	var flood []byte
	for id := range uint64(maxCalls + 1) {
		flood = append(flood, frame(frameRequest, 0, id, 0)...)
	}
	for want, frames := range map[string][][]byte{
		"unknown frame type 0":        {frame(0, 0, 1, 0)},
		"for frame type 1":            {frame(frameRequest, 0, 1, MaxRequest+1)},
		"for frame type 2":            {frame(frameResponse, 0, 1, MaxResponse+1)},
		"for frame type 3":            {frame(frameError, cfs.IO, 1, maxErrorText+1)},
		"for frame type 6":            {frame(framePing, 0, 0, 1)},
		"error kind 0":                {frame(frameError, 0, 1, 0)},
		"continuation without":        {frame(frameMore, 0, 0, 0)},
		"two incomplete messages":     {frame(frameRequest, 0, 1, chunkBytes+1), frame(frameResponse, 0, 1, chunkBytes+1)},
		"call 7 is already in flight": {frame(frameRequest, 0, 7, 0), frame(frameCancel, 0, 7, 0), frame(frameRequest, 0, 7, 0)},
		"response to unknown call 1":  {frame(frameResponse, 0, 1, 0), frame(frameResponse, 0, 1, 0)},
		"more than 512 calls":         {flood},
	} {
		wantError(t, runLane(slices.Concat(frames...)), cfs.BadRequest, want)
	}
}

func FuzzLane(f *testing.F) {
	f.Add(slices.Concat(frame(frameRequest, 0, 1, 3), frame(frameCancel, 0, 1, 0), frame(framePing, 0, 0, 0), frame(frameResponse, 0, 1, 2)))
	f.Add(slices.Concat(frame(frameRequest, 0, 1, chunkBytes+1), frame(frameError, cfs.IO, 1, 2), frame(frameMore, 0, 0, 0), []byte{1}))
	f.Fuzz(func(t *testing.T, input []byte) {
		if err := runLane(input); err != io.EOF && err != io.ErrUnexpectedEOF && !errors.Is(err, cfs.BadRequest) {
			t.Errorf("the lane ended with %v", err)
		}
	})
}

func FuzzHandshakeMessage(f *testing.F) {
	for _, m := range []message{{Proof: []byte{1}}, {Hello: []byte("hello"), Admit: true}, {ErrorKind: cfs.Denied, Error: []byte("no\x1b")}} {
		var b bytes.Buffer
		must(f, writeMessage(&b, m))
		f.Add(b.Bytes())
	}
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, input []byte) {
		m, err := readMessage(bytes.NewReader(input))
		if err != nil {
			return
		}
		if text := decodeError(m.ErrorKind, m.Error).Error(); len(m.Hello) > MaxHello || strings.ContainsAny(text, "\x1b\n") {
			t.Errorf("accepted a hello of %d bytes with the error %q", len(m.Hello), text)
		}
	})
}

func TestHelloLimit(t *testing.T) {
	t.Parallel()
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	hello := func(s *site, size int) func(*Config) {
		return func(c *Config) {
			c.Local = func(context.Context) (Trust, []byte, error) { return s.trust(), make([]byte, size), nil }
		}
	}
	la, lb := a.start(addr, hello(a, MaxHello)), b.start(addr, hello(b, MaxHello+1))
	awaitRefusal(t, "hello of 16385 bytes exceeds", la, lb)
	lb.Close()
	awaitCalls(t, b.start(addr), la)
}

func FuzzTrust(f *testing.F) {
	a, b := invitedSites(f)
	f.Add(a.stored)
	f.Add(b.stored)
	f.Add([]byte{trustVersion + 1})
	f.Fuzz(func(t *testing.T, stored []byte) {
		if trust, err := ParseTrust(stored); err == nil && !bytes.Equal(trust.Bytes(), stored) {
			t.Errorf("read %x as %x", stored, trust.Bytes())
		}
	})
}

// FuzzPairingToken also encodes its input, because few random texts have a valid checksum.
func FuzzPairingToken(f *testing.F) {
	f.Add(newSite(f, "a").invite(time.Hour), []byte{})
	f.Add("a", bytes.Repeat([]byte{0x7f}, 56))
	before := newSite(f, "b").trust()
	f.Fuzz(func(t *testing.T, text string, fields []byte) {
		for _, token := range []string{text, relay.PairingToken.Encode(fields, text)} {
			after, err := before.Join(token, time.Unix(0, 0))
			if err != nil && after != before {
				t.Errorf("a refused token changed the trust: %v", err)
			}
			if stored, parseErr := ParseTrust(after.Bytes()); stored != after || err == nil && !after.Joining() {
				t.Errorf("token %q gave %v, which is read as %v, %v", token, after, stored, parseErr)
			}
		}
	})
}

// Clusters store this record, so its layout cannot change.
func TestTrustLayout(t *testing.T) {
	_, b := invitedSites(t)
	if s := b.stored; len(s) != 312 || s[0] != 1 || s[1] != 'b' || s[176] != 'a' || s[287] != 1 {
		t.Errorf("%d bytes: %x", len(s), s)
	}
}
