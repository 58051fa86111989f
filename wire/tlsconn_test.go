package wire

import (
	"bytes"
	"crypto/fips140"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"testing"
	"testing/iotest"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// recordOverhead is a record's header, content type and tag.
const recordOverhead = 5 + 1 + 16

// memorySocket carries one direction of a connection, and counts the calls.
type memorySocket struct {
	net.Conn
	data          bytes.Buffer
	r             io.Reader
	reads, writes int
}

func (s *memorySocket) Read(p []byte) (int, error) {
	if s.reads++; s.data.Len() == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return s.r.Read(p)
}

func (s *memorySocket) Write(p []byte) (int, error) {
	s.writes++
	return s.data.Write(p)
}

// securedPair returns both ends of a connection after the handshake. r reads what w has written.
func securedPair(t *testing.T) (w, r *secured, socket *memorySocket) {
	ca := newAuthority(t)
	client, server := net.Pipe()
	defer client.Close()
	w = newSecured(client, tls.Client, identified(t, ca, clientOf()).Config(), keyLimitBytes)
	r = newSecured(server, tls.Server, identified(t, ca, storageOf(1)).Config(), keyLimitBytes)
	accepted := make(chan error, 1)
	go func() { accepted <- r.Handshake() }()
	if err := errors.Join(w.Handshake(), <-accepted); err != nil {
		t.Fatal(err)
	}
	socket = &memorySocket{}
	socket.r = &socket.data
	replaceSocket(w, socket)
	replaceSocket(r, socket)
	return w, r, socket
}

func TestTLSRecordsShareSystemCalls(t *testing.T) {
	for _, c := range []struct {
		parts                  []int
		records, writes, reads int
	}{
		{[]int{HeaderSize}, 1, 1, 1},
		{[]int{HeaderSize, 0, cfs.BlockSize}, 1, 1, 1},
		{[]int{HeaderSize, recordBytes - HeaderSize, 0}, 1, 1, 1},
		{[]int{HeaderSize, recordBytes}, 2, 1, 1},
		{[]int{100, 4096, 100, 4096, 100, 4096, 100, 4096, 100, 4096}, 2, 1, 1},
		{[]int{HeaderSize, 128 << 10, HeaderSize, 100_000}, 15, 1, 1},
		{[]int{1 << 20}, 64, 4, 4},
		{[]int{HeaderSize, 1 << 20, 0}, 65, 4, 4},
	} {
		w, r, socket := securedPair(t)
		var parts net.Buffers
		for i, n := range c.parts {
			parts = append(parts, patterned(uint32(i), n))
		}
		want := bytes.Join(parts, nil)
		for range 2 { // The buffer of crypto/tls grows during the first round.
			socket.reads, socket.writes = 0, 0
			writeErr := w.writeParts(parts)
			got, records := make([]byte, len(want)), (socket.data.Len()-len(want))/recordOverhead
			_, readErr := io.ReadFull(r, got)
			if err := errors.Join(writeErr, readErr); err != nil || !bytes.Equal(got, want) || records != c.records {
				t.Fatalf("parts %v: wrong data in %d records, want %d; error %v", c.parts, records, c.records, err)
			}
		}
		if socket.writes != c.writes || socket.reads != c.reads {
			t.Errorf("parts %v: %d writes and %d reads, want %d and %d", c.parts, socket.writes, socket.reads, c.writes, c.reads)
		}
		if w.socket.out != nil || r.socket.in != nil {
			t.Errorf("parts %v: an idle connection holds a large buffer", c.parts)
		}
	}
}

func TestTLSReadContinuesAfterTimeout(t *testing.T) {
	w, r, socket := securedPair(t)
	want := patterned(1, 3*recordBytes)
	if _, err := w.Write(want); err != nil {
		t.Fatal(err)
	}
	socket.r = iotest.HalfReader(socket.r)
	stream, got, n := bytes.NewBuffer(bytes.Clone(socket.data.Bytes())), make([]byte, len(want)), 0
	for socket.data.Reset(); stream.Len() > 0; {
		socket.data.Write(stream.Next(1000))
		k, err := io.ReadFull(r, got[n:])
		if n += k; err != nil && !errors.Is(err, os.ErrDeadlineExceeded) || r.socket.in != nil {
			t.Fatalf("after %d bytes: error %v; holds a large buffer: %v", n, err, r.socket.in != nil)
		}
	}
	if !bytes.Equal(got, want) {
		t.Error("wrong data")
	}
}

func TestTLSAllocs(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	w, r, socket := securedPair(t)
	small, large := net.Buffers{make([]byte, HeaderSize), make([]byte, cfs.BlockSize)}, net.Buffers{make([]byte, 1<<20)}
	var err error
	got := make([]byte, HeaderSize+cfs.BlockSize)
	// crypto/tls allocates 24 bytes whenever it reads from its socket.
	if n := testing.AllocsPerRun(100, func() {
		writeErr := w.writeParts(small)
		_, readErr := io.ReadFull(r, got)
		err = errors.Join(err, writeErr, readErr)
	}); n > 1 || err != nil {
		t.Errorf("%v allocations for a small message, want at most 1; error %v", n, err)
	}
	if n := testing.AllocsPerRun(20, func() {
		err = errors.Join(err, w.writeParts(small), w.writeParts(large))
		socket.data.Reset()
	}); n > 0 || err != nil {
		t.Errorf("%v allocations for writes; error %v", n, err)
	}
}

func TestTLSInStrictFIPSMode(t *testing.T) {
	if fips140.Enforced() {
		TestTLSOneWay(t)
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
