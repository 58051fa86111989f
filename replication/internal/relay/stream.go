package relay

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
)

// Stream is a site's end of one lane. After AwaitPeer, it is a net.Conn to the other site, without
// deadlines and without protection from the conduit.
type Stream struct {
	op       string // names the conduit in errors
	socket   net.Conn
	client   *grpc.ClientConn
	stream   grpc.ClientStream
	cancel   context.CancelFunc
	peer     string
	lanes    int // for bulk data
	messages atomic.Uint64
	buffers  batchPool
	unread   mem.Reader
}

// Open takes over a TCP connection to the conduit at target, and returns once the conduit has
// accepted the claim. The stream lasts until ctx ends or Close is called. The error is cfs.Denied
// if either end refuses the other, and otherwise cfs.Unavailable.
func Open(ctx context.Context, socket net.Conn, target string, token Token, claim Claim) (*Stream, error) {
	s := &Stream{op: "conduit " + target, socket: socket}
	ctx, s.cancel = context.WithCancel(ctx)
	conn, err := s.authenticate(ctx, token)
	if err == nil {
		err = s.open(ctx, conn, claim)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// authenticate runs the TLS handshake with the conduit. gRPC could do that by itself, but would
// reduce the errors to text.
func (s *Stream) authenticate(ctx context.Context, token Token) (*Conn, error) {
	config, err := token.Key.TLSConfig(token.Site, ALPN)
	if err != nil {
		return nil, err
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if _, key := peerOf(state); key != token.Conduit {
			return cfs.Errorf(s.op, cfs.Denied, "wrong certificate: it does not match the conduit token of %s; "+
				"check the address, or get a new token with \"cfs-conduit token %[1]s\"", token.Site)
		}
		return nil
	}
	conn, err := Secure(ctx, s.socket, config, true)
	if _, notTLS := errors.AsType[tls.RecordHeaderError](err); notTLS {
		return nil, cfs.Errorf(s.op, cfs.Denied, "the port does not speak TLS: use the port that --site-local or --site-remote gives %s", token.Site)
	}
	if err != nil && !errors.Is(err, cfs.Denied) {
		err = cfs.Errorf(s.op, cfs.Unavailable, "TLS handshake: %w", err)
	}
	return conn, err
}

// open starts the gRPC stream on conn.
func (s *Stream) open(ctx context.Context, conn *Conn, claim Claim) (err error) {
	var dialed atomic.Bool
	s.client, err = grpc.NewClient("passthrough:///conduit",
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if dialed.Swap(true) {
				return nil, net.ErrClosed
			}
			return conn, nil
		}),
		grpc.WithTransportCredentials(Credentials(func(secured net.Conn) (net.Conn, credentials.AuthInfo, error) {
			return secured, credentials.TLSInfo{}, nil
		})),
		grpc.WithStaticStreamWindowSize(WindowBytes), grpc.WithStaticConnWindowSize(WindowBytes),
		grpc.WithReadBufferSize(0), grpc.WithWriteBufferSize(BatchBytes),
		grpc.WithMaxHeaderListSize(MaxHeaderBytes), grpc.WithDisableRetry())
	if err != nil {
		return s.explain(err)
	}
	ctx = metadata.AppendToOutgoingContext(ctx, ClaimKey, string(claim.Bytes()))
	s.stream, err = s.client.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+Service+"/"+Method,
		grpc.ForceCodecV2(Codec{}), grpc.MaxCallRecvMsgSize(MaxMessageBytes))
	if err != nil {
		return s.explain(err)
	}
	header, _ := s.stream.Header() // The next receive returns any error.
	if header == nil {
		return s.explain(s.stream.RecvMsg(new(mem.BufferSlice)))
	}
	names := header.Get(PeerKey)
	if len(names) != 1 || CheckName(names[0]) != nil {
		return cfs.Errorf(s.op, cfs.Unavailable, "malformed %s header", PeerKey)
	}
	s.peer, s.lanes = names[0], 1
	if counts := header.Get(BulkLanesKey); len(counts) > 0 {
		if s.lanes, err = strconv.Atoi(counts[0]); err != nil || s.lanes < 1 {
			return cfs.Errorf(s.op, cfs.Unavailable, "malformed %s header", BulkLanesKey)
		}
	}
	return nil
}

// explain converts an error of gRPC.
func (s *Stream) explain(err error) error {
	if err == io.EOF {
		return cfs.Errorf(s.op, cfs.Unavailable, "connection closed")
	}
	st := status.Convert(err)
	text := printable.Escape(st.Message())
	switch st.Code() {
	case codes.PermissionDenied:
		return cfs.Errorf(s.op, cfs.Denied, "%s", text)
	case codes.Aborted:
		return cfs.Errorf(s.op, cfs.Unavailable, "%s", text)
	}
	return cfs.Errorf(s.op, cfs.Unavailable, "connection lost: %s", text)
}

// Peer returns the other site's name according to the conduit.
func (s *Stream) Peer() string { return s.peer }

// BulkLanes returns the number of bulk lanes that both this program and the conduit support.
func (s *Stream) BulkLanes() int { return min(s.lanes, MaxBulkLanes) }

// Messages returns the number of messages received, including the conduit's heartbeats. It may be
// called concurrently with any method.
func (s *Stream) Messages() uint64 { return s.messages.Load() }

// AwaitPeer waits until the other site has connected to the same lane.
func (s *Stream) AwaitPeer() error {
	if err := s.fill(); err != nil {
		return err
	}
	return s.unread.Close() // The message is Joined.
}

// fill receives messages until there is data to read.
func (s *Stream) fill() error {
	for s.unread.Remaining() == 0 {
		var message mem.BufferSlice
		if err := s.stream.RecvMsg(&message); err != nil {
			return s.explain(err)
		}
		s.messages.Add(1)
		s.unread.Reset(message)
		message.Free()
	}
	return nil
}

// Read implements net.Conn.
func (s *Stream) Read(p []byte) (int, error) {
	if err := s.fill(); err != nil {
		return 0, err
	}
	return s.unread.Read(p)
}

// Write sends p, of at most MaxMessageBytes, as one message. If the stream has ended, Write
// discards p, and Read returns the cause after the data that has arrived.
func (s *Stream) Write(p []byte) (int, error) {
	if err := s.send(mem.Copy(p, mem.DefaultBufferPool())); err != nil {
		return 0, err
	}
	return len(p), nil
}

// sendPooled is like Write, but takes over a buffer from s.buffers.
func (s *Stream) sendPooled(buf *[]byte) error { return s.send(mem.NewBuffer(buf, &s.buffers)) }

func (s *Stream) send(buf mem.Buffer) error {
	if err := s.stream.SendMsg(&mem.BufferSlice{buf}); err != nil && err != io.EOF {
		return s.explain(err)
	}
	return nil
}

// Drain ends the stream in an orderly way: it waits until the conduit has forwarded all data
// written. It must not run concurrently with Read or Write.
func (s *Stream) Drain() {
	_ = s.stream.CloseSend() // It always returns nil.
	_, _ = io.Copy(io.Discard, s)
}

// Close ends the stream at once, and interrupts Read and Write.
func (s *Stream) Close() error {
	s.cancel()
	s.socket.Close() // Otherwise gRPC waits to say goodbye to a dead conduit.
	if s.client != nil {
		s.client.Close()
	}
	return nil
}

// LocalAddr implements net.Conn.
func (s *Stream) LocalAddr() net.Addr { return s.socket.LocalAddr() }

// RemoteAddr returns the conduit's address.
func (s *Stream) RemoteAddr() net.Addr { return s.socket.RemoteAddr() }

// SetDeadline returns errors.ErrUnsupported.
func (s *Stream) SetDeadline(time.Time) error { return errors.ErrUnsupported }

// SetReadDeadline returns errors.ErrUnsupported.
func (s *Stream) SetReadDeadline(time.Time) error { return errors.ErrUnsupported }

// SetWriteDeadline returns errors.ErrUnsupported.
func (s *Stream) SetWriteDeadline(time.Time) error { return errors.ErrUnsupported }
