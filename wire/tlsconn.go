package wire

import (
	"cmp"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// crypto/tls makes a system call for each record that it writes, and reads only a few at a time.
// The buffers in this file let a large transfer move 16 records in one call. A small message
// bypasses them.

const (
	// recordBytes is the most data that a TLS record holds.
	recordBytes = 16 << 10
	// bulkBytes holds 16 records, each with a header of 5 bytes and up to 256 bytes of expansion.
	// It fits in a core's L2 cache.
	bulkBytes = 16 * (5 + recordBytes + 256)
	// maxTryBytes bounds the data that tryWrite encrypts on its caller's goroutine.
	maxTryBytes = 4 * recordBytes
)

// The pools are shared, so that an idle connection holds none of their buffers.
var (
	recordPool = sync.OnceValue(newPoolOf[[recordBytes]byte])
	bulkPool   = sync.OnceValue(newPoolOf[[bulkBytes]byte])
)

func newPoolOf[T any]() *sync.Pool { return &sync.Pool{New: func() any { return new(T) }} }

// secured is a connection over TLS. One goroutine may read while another one writes. A read may be
// repeated after a timeout. All other errors are final.
type secured struct {
	*tls.Conn
	socket tlsSocket
}

// newSecured returns a connection that needs a handshake. begin is tls.Client or tls.Server.
// limit is the number of bytes that it may send.
func newSecured(socket net.Conn, begin func(net.Conn, *tls.Config) *tls.Conn, config *tls.Config, limit int64) *secured {
	config = config.Clone()
	config.MinVersion, config.SessionTicketsDisabled, config.DynamicRecordSizingDisabled = tls.VersionTLS13, true, true
	s := &secured{socket: tlsSocket{Conn: socket, limit: limit}}
	s.Conn = begin(&s.socket, config)
	return s
}

// Read implements net.Conn.
func (s *secured) Read(p []byte) (int, error) {
	s.socket.large = len(p) > recordBytes
	return s.Conn.Read(p)
}

// Write implements net.Conn.
func (s *secured) Write(p []byte) (int, error) {
	if err := s.write(net.Buffers{p}, false); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Close sends no alert, which could wait for the peer. The lengths of frames expose a truncation.
func (s *secured) Close() error { return s.socket.Close() }

// writeParts writes the parts in as few records and system calls as it can. It extends the write
// deadline as writeSteadily does.
func (s *secured) writeParts(parts net.Buffers) error { return s.write(parts, true) }

func (s *secured) write(parts net.Buffers, steady bool) error {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	s.socket.beginWrite(size > recordBytes, steady)
	return s.socket.endWrite(s.encrypt(parts))
}

// tryWrite is frameWriter.try for TLS. A record cannot be taken back once it is encrypted, so the
// socket keeps the ciphertext that it could not send, and the next write begins with it.
func (s *secured) tryWrite(p []byte, a *attempt) (rest []byte, done bool, err error) {
	if len(p) > maxTryBytes || !s.socket.tryBeginWrite() {
		return p, false, nil
	}
	_, err = s.Conn.Write(p)
	done, err = s.socket.tryEndWrite(err, a)
	return p[len(p):], done, err
}

// encrypt passes the parts to crypto/tls so that all records but the last are full. It copies only
// the records that span several parts.
func (s *secured) encrypt(parts net.Buffers) (err error) {
	buf := recordPool().Get().(*[recordBytes]byte)
	defer recordPool().Put(buf)
	joined := 0
	for i, p := range parts {
		if joined > 0 {
			n := copy(buf[joined:], p)
			if joined, p = joined+n, p[n:]; joined < recordBytes {
				continue
			}
			if _, err := s.Conn.Write(buf[:]); err != nil {
				return err
			}
		}
		direct := len(p)
		if i < len(parts)-1 {
			direct -= direct % recordBytes
		}
		if direct > 0 {
			if _, err := s.Conn.Write(p[:direct]); err != nil {
				return err
			}
		}
		joined = copy(buf[:], p[direct:])
	}
	if joined > 0 {
		_, err = s.Conn.Write(buf[:joined])
	}
	return err
}

// tlsSocket is the net.Conn below crypto/tls.
type tlsSocket struct {
	net.Conn // may be replaced while no read or write is in progress

	sent, received atomic.Int64 // bytes
	limit          int64        // of sent; see keylimit.go

	// The reader owns these.
	in     *[bulkBytes]byte // holds unread, or is nil
	unread []byte
	large  bool // the caller of the current read expects several records
	filled bool // the last read filled its buffer, so more data is probably waiting

	// mu guards the remaining fields. The reader writes too: crypto/tls sends alerts, and answers
	// key updates.
	mu       sync.Mutex
	out      *[bulkBytes]byte // collects the records of a large write; nil otherwise
	outBytes int
	unsent   []byte // the end of the records of a tryWrite
	steady   bool   // see writeSteadily
	err      error
	part     [1][]byte // with vec, spares send an allocation
	vec      net.Buffers
}

// Read implements net.Conn.
func (s *tlsSocket) Read(p []byte) (int, error) {
	if len(s.unread) == 0 {
		if !s.large && !s.filled {
			return s.receive(p)
		}
		s.in = bulkPool().Get().(*[bulkBytes]byte)
		n, err := s.receive(s.in[:])
		if n == 0 {
			s.releaseInput()
			return 0, cmp.Or(err, io.ErrNoProgress)
		}
		s.unread = s.in[:n]
	}
	n := copy(p, s.unread)
	if s.unread = s.unread[n:]; len(s.unread) == 0 {
		s.releaseInput()
	}
	return n, nil
}

func (s *tlsSocket) receive(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	s.filled = n == len(p)
	s.received.Add(int64(n))
	return n, err
}

func (s *tlsSocket) releaseInput() {
	if s.in != nil {
		bulkPool().Put(s.in)
		s.in, s.unread = nil, nil
	}
}

// beginWrite starts a message. If collect is set, its records are buffered until endWrite.
func (s *tlsSocket) beginWrite(collect, steady bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.steady = steady; collect {
		s.out = bulkPool().Get().(*[bulkBytes]byte)
	}
}

// endWrite sends the buffered records, unless the message has failed with err.
func (s *tlsSocket) endWrite(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.out == nil {
		if err == nil {
			err = s.sendUnsentLocked() // The message may be empty.
		}
		return err
	}
	if err == nil {
		err = s.sendLocked(s.out[:s.outBytes])
	}
	s.releaseOutputLocked()
	return err
}

func (s *tlsSocket) releaseOutputLocked() {
	bulkPool().Put(s.out)
	s.out, s.outBytes = nil, 0
}

// tryBeginWrite starts a message whose records are buffered until tryEndWrite. It returns false if
// the reader holds the lock, because it may be blocked in the write of an alert.
func (s *tlsSocket) tryBeginWrite() bool {
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()
	s.out = bulkPool().Get().(*[bulkBytes]byte)
	return true
}

// tryEndWrite is endWrite without waiting. It reports whether the socket has taken all records.
func (s *tlsSocket) tryEndWrite(err error, a *attempt) (done bool, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.releaseOutputLocked()
	records := s.out[:s.outBytes]
	if err := cmp.Or(err, s.countLocked(records)); err != nil {
		return false, err
	}
	var n int
	n, s.err = a.write(records)
	s.unsent = append([]byte(nil), records[n:]...)
	return n == len(records), s.err
}

// Write implements net.Conn.
func (s *tlsSocket) Write(p []byte) (n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.out != nil && s.outBytes+len(p) > bulkBytes {
		err, s.outBytes = s.sendLocked(s.out[:s.outBytes]), 0
	}
	if s.out != nil && len(p) <= bulkBytes {
		s.outBytes += copy(s.out[s.outBytes:], p)
	} else {
		err = s.sendLocked(p)
	}
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// sendLocked writes to the socket. An error is final, because a part of a record may be missing.
func (s *tlsSocket) sendLocked(records []byte) error {
	if err := cmp.Or(s.sendUnsentLocked(), s.countLocked(records)); err != nil {
		return err
	}
	return s.transmitLocked(records)
}

// countLocked adds records to the bytes sent, and returns an error if they must not be sent.
func (s *tlsSocket) countLocked(records []byte) error {
	if s.err == nil && s.sent.Add(int64(len(records))) > s.limit {
		s.err = errKeyLimit
	}
	return s.err
}

func (s *tlsSocket) sendUnsentLocked() error {
	records := s.unsent
	if len(records) == 0 || s.err != nil {
		return s.err
	}
	s.unsent = nil
	return s.transmitLocked(records)
}

func (s *tlsSocket) transmitLocked(records []byte) error {
	s.part[0], s.vec = records, s.part[:]
	if relay, ok := s.Conn.(*secured); ok {
		s.err = relay.write(s.vec, s.steady)
	} else if s.steady {
		s.err = writeSteadily(s.Conn, &s.vec)
	} else {
		_, s.err = s.Conn.Write(records)
	}
	s.part[0] = nil
	return s.err
}
