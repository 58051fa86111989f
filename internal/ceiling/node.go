package ceiling

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// maxConfigBytes limits the encoded nodeConfig.
const maxConfigBytes = 64 << 10

// nodeConfig is the JSON document that a node reads from its standard input.
type nodeConfig struct {
	Dir         string
	DeviceBytes int64
	Followers   []string
	Credentials *credentials // nil without TLS
}

type node struct {
	nodeConfig
	tls     *tls.Config
	devices [devicesPerNode]*os.File
}

// Serve runs one node for [Start]. It reads its configuration from stdin, prints its address to
// stdout, and serves until stdin ends, ctx ends or a request fails. The process must then exit.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) (err error) {
	var n node
	if err := json.NewDecoder(io.LimitReader(stdin, maxConfigBytes)).Decode(&n.nodeConfig); err != nil {
		return fmt.Errorf("read the node's configuration: %w", err)
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		_, err := io.Copy(io.Discard, stdin)
		stop(err)
	}()
	if n.tls, err = n.Credentials.config(); err != nil {
		return err
	}
	for i := range n.devices {
		if n.devices[i], err = createDevice(ctx, n.Dir, n.DeviceBytes); err != nil {
			return err
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()
	if _, err := fmt.Fprintln(stdout, listener.Addr()); err != nil {
		return err
	}
	go func() { stop(n.accept(ctx, listener, stop)) }()
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// createDevice returns an unlinked file in dir that is open for direct I/O and fully written.
func createDevice(ctx context.Context, dir string, sizeBytes int64) (*os.File, error) {
	buf, err := newBuffer()
	if err != nil {
		return nil, err
	}
	defer buf.free()
	f, err := os.CreateTemp(dir, "ceiling-")
	if err != nil {
		return nil, err
	}
	if err = os.Remove(f.Name()); err == nil {
		if _, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err != nil {
			err = fmt.Errorf("enable direct I/O in %s: %w", dir, err)
		}
	}
	for offset := int64(0); offset < sizeBytes && err == nil; offset += shardBytes {
		if err = ctx.Err(); err == nil {
			_, err = f.WriteAt(buf.payload(shardBytes), offset)
		}
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// accept serves each connection on its own goroutine, and calls fail if a request fails.
func (n *node) accept(ctx context.Context, listener net.Listener, fail func(error)) error {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		if n.tls != nil {
			conn = tls.Server(conn, n.tls)
		}
		go func() {
			defer conn.Close()
			if err := n.serve(ctx, conn); !disconnected(err) {
				fail(err)
			}
		}()
	}
}

// serve runs the requests of one connection to completion, one at a time, until an error occurs.
func (n *node) serve(ctx context.Context, conn net.Conn) error {
	buf, err := newBuffer()
	if err != nil {
		return err
	}
	defer buf.free()
	ctx, cancel := context.WithCancel(ctx) // closes the connections to the followers
	defer cancel()
	followers := replicator{addrs: n.Followers, tls: n.tls}
	var batches batchReader
	defer batches.close()
	for {
		if _, err := io.ReadFull(conn, buf.header()); err != nil {
			return err
		}
		r, err := decodeRequest(buf.header(), n.DeviceBytes)
		if err != nil {
			return err
		}
		reply := buf.payload(r.length)
		if r.op == opRead {
			_, err = n.devices[r.device].ReadAt(reply, r.offset)
		} else if _, err = io.ReadFull(conn, reply); err == nil && r.op == opReadBatch {
			reply, err = batches.read(n, buf, r.length)
		} else if err == nil {
			reply, err = buf.header()[:1], n.write(ctx, r, buf, &followers)
		}
		if err == nil {
			_, err = conn.Write(reply)
		}
		if err != nil {
			return err
		}
	}
}

// write stores the payload of r. The followers' part of a commit overlaps with the local part.
func (n *node) write(ctx context.Context, r request, buf buffer, followers *replicator) error {
	if r.op == opCommit {
		if err := followers.send(ctx, r, buf); err != nil {
			return err
		}
	}
	device := n.devices[r.device]
	if _, err := device.WriteAt(buf.payload(r.length), r.offset); err != nil || r.op == opWrite {
		return err
	}
	if err := unix.Fdatasync(int(device.Fd())); err != nil {
		return fmt.Errorf("flush a device: %w", err)
	}
	if r.op == opCommit {
		return followers.wait(ctx)
	}
	return nil
}
