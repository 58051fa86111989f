package wire

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// An event loop uses a SerialCall without blocking: it calls Start, and then Receive whenever
// Socket is readable.

// Socket returns the descriptor on which the reply will arrive, or -1 if no reply is awaited.
func (k *SerialCall) Socket() int {
	if k.conn == nil {
		return -1
	}
	return k.conn.socket.fd
}

// Receive reads the bytes that have arrived, and returns the call's result if done is true. It
// never sends the request again. The reply's payload must not exceed MaxVectorBytes.
func (k *SerialCall) Receive() (n int, done bool, err error) {
	c := k.conn
	if c.ownBuffer == nil {
		large := bulkPool().Get().(*[bulkBytes]byte)[:]
		c.r.r, c.r.w = 0, copy(large, c.r.buf[c.r.r:c.r.w])
		c.ownBuffer, c.r.buf = c.r.buf, large
	}
	c.socket.deadline = time.Time{}
	broken := c.r.bufferFrame()
	if errors.Is(broken, os.ErrDeadlineExceeded) {
		return 0, false, nil
	}
	if broken == nil {
		broken = c.receive(k.Pool.cfg.Metrics, k.Into)
	}
	if broken == nil && c.r.r < c.r.w {
		broken = c.r.refuse("length", "more bytes follow the reply")
	}
	bulkPool().Put((*[bulkBytes]byte)(c.r.buf))
	c.r.buf, c.r.r, c.r.w, c.ownBuffer = c.ownBuffer, 0, 0, nil
	if k.received(broken); broken != nil {
		return 0, true, cfs.E(k.Op.String()+" to "+k.Addr, cfs.Unavailable, broken)
	}
	return k.n, true, k.err
}

// Abort breaks the connection, so that Socket becomes readable and Receive ends the call.
func (k *SerialCall) Abort() {
	_ = unix.Shutdown(k.conn.socket.fd, unix.SHUT_RDWR) // It fails only if the connection has ended.
}

// bufferFrame reads until the buffer holds the next frame. It may be called again after a timeout.
func (f *frameReader) bufferFrame() error {
	for {
		need := HeaderSize
		if f.w-f.r >= need {
			var h header
			if flt := h.decode(f.buf[f.r : f.r+HeaderSize]); flt != nil {
				return f.fault(flt)
			}
			need += int(h.bodyLen) + int(h.payloadLen)
		}
		switch {
		case f.w-f.r >= need:
			return nil
		case f.r+need > len(f.buf):
			return f.refuse("length", fmt.Sprintf("%d exceeds the limit of %d", need, len(f.buf)-f.r))
		}
		n, err := f.conn.Read(f.buf[f.w:])
		if f.w += n; n == 0 {
			return cmp.Or(err, io.ErrNoProgress)
		}
	}
}
