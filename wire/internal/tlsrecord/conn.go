package tlsrecord

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
)

// Sizes of records, their content types, and the messages that may follow a handshake.
const (
	headerBytes   = 5
	tagBytes      = 16
	maxPlaintext  = 16 << 10
	maxCiphertext = maxPlaintext + 256

	typeAlert     = 21
	typeHandshake = 22
	typeData      = 23

	alertCloseNotify = 0
	messageTicket    = 4
	messageKeyUpdate = 24
)

const (
	// bulkBytes is the size of the buffers for large transfers. They stay in a core's L2 cache.
	bulkBytes = 16 * (headerBytes + maxCiphertext)
	// idleBytes is the initial read buffer. Most connections of a leader carry only heartbeats.
	idleBytes = 4 << 10
	// maxIdleRecords bounds the consecutive records without data.
	maxIdleRecords = 32
	// recordsPerKey is below the limit for AES-GCM in section 5.5.
	recordsPerKey = 1 << 24
)

// Conn is a TLS connection. One goroutine may read while another one writes. A read may be repeated
// after an error of the socket, such as a timeout. All other errors are final. Close sends no
// alert, so the protocol above must detect a truncation.
type Conn struct {
	net.Conn // the socket, which may be replaced between calls

	in      input
	readKey trafficKey
	plain   []byte // decrypted and unread
	idle    int    // records since the last one with data
	readErr error

	writing   atomic.Bool // a second writer could repeat a nonce
	writeKey  trafficKey
	writeErr  error
	updateDue atomic.Bool // the peer has asked for a new key
}

// New returns a connection that needs a Handshake. peeked has been read from the socket already.
func New(socket net.Conn, peeked []byte) *Conn {
	return &Conn{Conn: socket, in: input{unread: peeked}}
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	for len(c.plain) == 0 && len(p) > 0 {
		if c.readErr != nil {
			return 0, c.readErr
		}
		record, err := c.in.next(c.Conn, len(p) > maxPlaintext)
		if err != nil {
			return 0, err
		}
		if len(p) < len(record)-headerBytes-tagBytes {
			c.plain, c.readErr = c.open(record[headerBytes:headerBytes], record)
			continue
		}
		data, err := c.open(p[:0], record)
		if c.readErr = err; len(data) > 0 {
			return len(data), nil
		}
	}
	n := copy(p, c.plain)
	c.plain = c.plain[n:]
	return n, nil
}

// open decrypts a record into dst, and returns its application data, if any.
func (c *Conn) open(dst, record []byte) ([]byte, error) {
	content, kind, err := c.readKey.open(dst, record)
	switch c.idle++; {
	case err != nil:
		return nil, err
	case kind == typeData && len(content) > 0:
		c.idle = 0
		return content, nil
	case c.idle > maxIdleRecords:
		return nil, errors.New("tls: too many records without data")
	case kind == typeData:
		return nil, nil
	case kind == typeHandshake:
		return nil, c.handleMessages(content)
	case kind != typeAlert || len(content) != 2:
		return nil, fmt.Errorf("tls: unexpected record of type %d", kind)
	case content[1] == alertCloseNotify:
		return nil, io.EOF
	}
	return nil, fmt.Errorf("remote error: %w", tls.AlertError(content[1]))
}

// handleMessages takes a record of whole handshake messages. It ignores session tickets.
func (c *Conn) handleMessages(b []byte) error {
	for len(b) >= 4 {
		kind, size := b[0], 4+int(binary.BigEndian.Uint32(b)&0xffffff)
		if kind == messageKeyUpdate && size == 5 && len(b) == 5 && b[4] <= 1 {
			if b[4] == 1 {
				c.updateDue.Store(true)
			}
			return c.readKey.update()
		}
		if kind != messageTicket || size > len(b) {
			break
		}
		if b = b[size:]; len(b) == 0 {
			return nil
		}
	}
	return errors.New("tls: unexpected handshake message")
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	err := c.WriteParts([][]byte{p}, func(records []byte) error {
		_, err := c.Conn.Write(records)
		return err
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteParts encrypts the concatenation of parts. It calls send to write records to the socket.
func (c *Conn) WriteParts(parts [][]byte, send func([]byte) error) error {
	if c.writing.Swap(true) {
		return errors.New("tls: concurrent writes")
	}
	defer c.writing.Store(false)
	buf := takeBulk()
	defer returnBulk(buf)
	out := buf[:0]
	if c.writeErr == nil && (c.updateDue.Swap(false) || c.writeKey.seq >= recordsPerKey) {
		out = c.writeKey.seal(append(out[:headerBytes], messageKeyUpdate, 0, 0, 1, 0), 0, typeHandshake)
		c.writeErr = c.writeKey.update()
	}
	for off := 0; c.writeErr == nil && len(parts)+len(out) > 0; {
		start := len(out)
		out = out[:start+headerBytes]
		for room := maxPlaintext; len(parts) > 0 && (room > 0 || len(parts[0]) == 0); {
			n := min(room, len(parts[0])-off)
			out, room = append(out, parts[0][off:off+n]...), room-n
			if off += n; off == len(parts[0]) {
				parts, off = parts[1:], 0
			}
		}
		out = c.writeKey.seal(out, start, typeData)
		if len(parts) == 0 || len(out)+headerBytes+maxCiphertext > bulkBytes {
			out, c.writeErr = out[:0], send(out)
		}
	}
	return c.writeErr
}
