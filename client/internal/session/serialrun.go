package session

import (
	"sync"
	"time"
)

const (
	// serialRunLength is the number of consecutive requests after which a client uses a serial
	// connection. Making one costs the leader a TLS handshake, which a few requests do not repay.
	serialRunLength = 16
	// serialRunGap is the longest pause between the requests of a run.
	serialRunGap = 10 * time.Millisecond
	// maxSerialRequestBytes is less than the buffer of an idle socket, so that sending never blocks.
	maxSerialRequestBytes = 8 << 10
	// serialWait bounds how long a request blocks its thread. It cannot be canceled meanwhile.
	serialWait = 5 * time.Millisecond
)

// serialRun recognizes a program that sends the leader one request after another. Such a program
// waits mostly for hand-overs between threads, which a serial connection avoids. Concurrent
// requests gain nothing from it, so a client needs only one such connection.
type serialRun struct {
	mu       sync.Mutex
	inFlight int
	length   int       // of the run, up to twice serialRunLength
	ended    time.Time // of the last request
}

// begin records the start of a request, and reports whether it should use a serial connection.
func (r *serialRun) begin(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight++
	switch {
	case r.inFlight > 1:
		// A background commit or prefetch does not end the run, but constant overlap does.
		r.length = max(r.length-2, 0)
		return false
	case now.Sub(r.ended) > serialRunGap:
		r.length = 0
	}
	r.length = min(r.length+1, 2*serialRunLength)
	return r.length > serialRunLength
}

// end records the end of a request.
func (r *serialRun) end(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight--
	r.ended = now
}
