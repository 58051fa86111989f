package ceiling

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
)

// replicator forwards the commits of one connection to the followers.
type replicator struct {
	addrs []string
	tls   *tls.Config

	conns []net.Conn // dialed by the first send
	acks  chan ack
	sent  int
}

// ack reports that one follower has made its first count commits durable, or that it has failed.
type ack struct {
	count int
	err   error
}

// send forwards r and its payload in buf. The connections stay open until ctx ends.
func (p *replicator) send(ctx context.Context, r request, buf buffer) error {
	if p.acks == nil {
		if err := p.connect(ctx); err != nil {
			return err
		}
	}
	r.op = opWriteSync
	p.sent++
	for _, conn := range p.conns {
		if err := buf.send(conn, r); err != nil {
			return err
		}
	}
	return nil
}

func (p *replicator) connect(ctx context.Context) error {
	if len(p.addrs) == 0 {
		return errors.New("cannot commit: this node has no followers")
	}
	// With one slot for each follower and one for a late ack, a receiver rarely has to wait.
	p.acks = make(chan ack, len(p.addrs)+1)
	for _, addr := range p.addrs {
		conn, err := dial(ctx, addr, p.tls)
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		p.conns = append(p.conns, conn)
		go p.receive(ctx, conn)
	}
	return nil
}

func (p *replicator) receive(ctx context.Context, conn net.Conn) {
	reply := make([]byte, 1)
	for a := (ack{}); a.err == nil; {
		_, a.err = conn.Read(reply)
		a.count++
		select {
		case p.acks <- a:
		case <-ctx.Done():
			return
		}
	}
}

// wait returns when one follower has acknowledged the last commit. With the leader, that is a
// majority.
func (p *replicator) wait(ctx context.Context) error {
	for {
		select {
		case a := <-p.acks:
			if a.err != nil || a.count == p.sent {
				return a.err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
