package relay

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"sync"

	"github.com/claudefs/claudefs/internal/chanlock"
)

// BatchBytes is the most ciphertext that a Conn passes on in one system call or gRPC message. A
// site must receive one message within its timeout, so this also sets the slowest usable link.
const BatchBytes = 128 << 10

// Conn is a TLS connection that writes its records in batches. Package tls alone would write each
// 16 KiB record separately. One goroutine may read while another writes.
type Conn struct {
	*tls.Conn
	batch *batcher
}

// Secure runs a TLS handshake on raw, which is a socket or a *Stream. It does not authenticate the
// peer: see Conn.Peer.
func Secure(ctx context.Context, raw net.Conn, config *tls.Config, client bool) (*Conn, error) {
	c := &Conn{batch: &batcher{Conn: raw}}
	if client {
		c.Conn = tls.Client(c.batch, config)
	} else {
		c.Conn = tls.Server(c.batch, config)
	}
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	c.batch.enabled = true
	if c.batch.stream, _ = raw.(*Stream); c.batch.stream == nil {
		c.batch.reader = bufio.NewReaderSize(raw, BatchBytes)
	}
	return c, nil
}

// Peer returns the name and key in the peer's certificate, or zero values for another type of key.
// The name is untrusted text.
func (c *Conn) Peer() (name string, key PublicKey) { return peerOf(c.ConnectionState()) }

// Queue encrypts p, and may leave the end of it unsent until Flush.
func (c *Conn) Queue(p []byte) (int, error) { return c.Conn.Write(p) }

// Flush sends the queued data.
func (c *Conn) Flush() error {
	c.batch.mu.Lock()
	defer c.batch.mu.Unlock()
	return c.batch.flush()
}

// Write calls Queue and Flush.
func (c *Conn) Write(p []byte) (int, error) {
	n, err := c.Queue(p)
	if err != nil {
		return n, err
	}
	return n, c.Flush()
}

// Close closes the underlying connection without a TLS alert, which could block.
func (c *Conn) Close() error { return c.batch.Close() }

// batcher is the connection below TLS. It buffers nothing during the handshake.
type batcher struct {
	net.Conn
	enabled bool
	stream  *Stream       // Conn, if it is a Stream
	reader  *bufio.Reader // of Conn, if it is a socket

	mu  chanlock.Mutex // The reader writes too, if TLS must send an alert.
	buf *[]byte
}

// Read implements net.Conn.
func (b *batcher) Read(p []byte) (int, error) {
	if b.reader != nil {
		return b.reader.Read(p)
	}
	return b.Conn.Read(p)
}

// Write implements net.Conn.
func (b *batcher) Write(record []byte) (int, error) {
	if !b.enabled {
		return b.Conn.Write(record)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buf != nil && len(*b.buf)+len(record) > BatchBytes {
		if err := b.flush(); err != nil {
			return 0, err
		}
	}
	if b.buf == nil && b.stream != nil {
		b.buf = b.stream.buffers.Get(0)
	} else if b.buf == nil {
		b.buf = new([]byte)
	}
	*b.buf = append(*b.buf, record...)
	return len(record), nil
}

// flush sends the batch. The caller holds b.mu.
func (b *batcher) flush() error {
	buf := b.buf
	switch {
	case buf == nil || len(*buf) == 0:
		return nil
	case b.stream != nil && len(*buf) >= BatchBytes/4:
		// gRPC takes over the buffer. Smaller batches are copied, so that they pin little memory.
		b.buf = nil
		return b.stream.sendPooled(buf)
	}
	_, err := b.Conn.Write(*buf)
	*buf = (*buf)[:0]
	return err
}

// batchPool is a mem.BufferPool for up to BatchBytes. Unlike gRPC's own, it does not zero buffers.
type batchPool struct{ pool sync.Pool }

// Get implements mem.BufferPool.
func (p *batchPool) Get(length int) *[]byte {
	buf, ok := p.pool.Get().(*[]byte)
	if !ok {
		buf = new(make([]byte, BatchBytes))
	}
	*buf = (*buf)[:length]
	return buf
}

// Put implements mem.BufferPool.
func (p *batchPool) Put(buf *[]byte) { p.pool.Put(buf) }
