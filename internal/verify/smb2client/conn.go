package smb2client

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// Status is an NTSTATUS code.
type Status uint32

// The statuses that callers test for.
const (
	ErrEndOfFile      Status = 0xC0000011
	ErrNotFound       Status = 0xC0000034
	ErrLockConflict   Status = 0xC0000054
	ErrLockNotGranted Status = 0xC0000055

	statusPending        Status = 0x00000103
	statusMoreProcessing Status = 0xC0000016
)

// Error returns the code in hexadecimal.
func (s Status) Error() string { return fmt.Sprintf("NT status 0x%08X", uint32(s)) }

const (
	protocolID  = "\xfeSMB"
	headerBytes = 64
	// creditBytes is the payload that one credit pays for.
	creditBytes = 64 << 10
	// MaxIOBytes is the size of the largest read or write request.
	MaxIOBytes = 1 << 20
	// wantedCredits allow 64 requests of MaxIOBytes in flight.
	wantedCredits = 64 * MaxIOBytes / creditBytes
	// maxReplyBytes bounds a reply, including its header and fixed fields.
	maxReplyBytes = MaxIOBytes + 4096
	// readReplyBytes is the size of the fields that precede the data in the reply to a read.
	readReplyBytes = 16
)

var errMalformed = errors.New("malformed SMB reply")

// request is an SMB request and, once done is closed, its reply.
type request struct {
	command uint16
	body    []byte
	payload []byte // follows the body
	into    []byte // receives the data of a read

	done  chan struct{}
	reply []byte // begins with the header, to which offsets are relative
	n     int    // bytes in into
	err   error
}

// Client is a connection to one share.
type Client struct {
	conn      net.Conn
	sessionID uint64
	treeID    uint32

	mu       sync.Mutex
	credited sync.Cond // signals a change of credits or err
	credits  int
	nextID   uint64
	inFlight map[uint64]*request
	err      error // why the connection has ended
}

func newClient(conn net.Conn) *Client {
	c := &Client{conn: conn, credits: 1, inFlight: map[uint64]*request{}}
	c.credited.L = &c.mu
	go c.receive()
	return c
}

// Close closes the connection, which makes the server close all its files.
func (c *Client) Close() error { return c.conn.Close() }

// call sends a request and waits for its reply.
func (c *Client) call(ctx context.Context, r *request) error {
	defer context.AfterFunc(ctx, func() { c.conn.Close() })()
	err := c.send(r)
	if err == nil {
		<-r.done
		err = r.err
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (c *Client) send(r *request) error {
	charge := max(1, (len(r.payload)+len(r.into)+creditBytes-1)/creditBytes)
	c.mu.Lock()
	for c.err == nil && c.credits < charge && len(c.inFlight) > 0 {
		c.credited.Wait()
	}
	if err := c.err; err != nil || c.credits < charge {
		c.mu.Unlock()
		if err == nil {
			err = errors.New("the SMB server has granted too few credits")
		}
		return err
	}
	id, wanted := c.nextID, max(charge, wantedCredits-c.credits)
	c.nextID, c.credits = id+uint64(charge), c.credits-charge
	r.done = make(chan struct{})
	c.inFlight[id] = r
	c.mu.Unlock()

	head := binary.BigEndian.AppendUint32(nil, uint32(headerBytes+len(r.body)+len(r.payload)))
	head = append(head, pack(protocolID, uint16(headerBytes), uint16(charge), zeros(4), r.command,
		uint16(wanted), zeros(8), id, zeros(4), c.treeID, c.sessionID, zeros(16), r.body)...)
	if _, err := (&net.Buffers{head, r.payload}).WriteTo(c.conn); err != nil {
		c.conn.Close() // receive fails the request.
	}
	return nil
}

// receive completes requests until the connection ends, and then fails the remaining ones.
func (c *Client) receive() {
	in := bufio.NewReader(c.conn)
	var err error
	for err == nil {
		err = c.receiveOne(in)
	}
	c.conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = fmt.Errorf("SMB connection: %w", err)
	for _, r := range c.inFlight {
		r.err = c.err
		close(r.done)
	}
	clear(c.inFlight)
	c.credited.Broadcast()
}

func (c *Client) receiveOne(in io.Reader) error {
	var frame [4 + headerBytes]byte
	if _, err := io.ReadFull(in, frame[:]); err != nil {
		return err
	}
	size, header := int(binary.BigEndian.Uint32(frame[:])), frame[4:]
	status, id := Status(uint32At(header, 8)), binary.LittleEndian.Uint64(header[24:])
	c.mu.Lock()
	r := c.inFlight[id]
	c.mu.Unlock()
	if r == nil || string(header[:4]) != protocolID || size < headerBytes || size > maxReplyBytes {
		return errMalformed
	}
	dataBytes := 0
	if r.into != nil && status == 0 {
		if dataBytes = size - headerBytes - readReplyBytes; dataBytes < 0 || dataBytes > len(r.into) {
			return errMalformed
		}
	}
	r.reply, r.n = make([]byte, size-dataBytes), dataBytes
	copy(r.reply, header)
	for _, part := range [][]byte{r.reply[headerBytes:], r.into[:dataBytes]} {
		if _, err := io.ReadFull(in, part); err != nil {
			return err
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.credits += int(binary.LittleEndian.Uint16(header[14:]))
	c.credited.Broadcast()
	if status == statusPending {
		return nil
	}
	if status != 0 {
		r.err = status
	}
	delete(c.inFlight, id)
	close(r.done)
	return nil
}
