package tlsrecord

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"strings"
)

// Role is a side of a handshake.
type Role int

// The roles.
const (
	Client Role = iota
	Server
)

// Handshake must succeed before any read or write. It never issues a session ticket, because that
// would use a sequence number. For that reason config.GetConfigForClient must return nil.
func (c *Conn) Handshake(ctx context.Context, role Role, config *tls.Config) (tls.ConnectionState, error) {
	var secrets trafficSecrets
	config = config.Clone()
	config.KeyLogWriter = io.MultiWriter(&secrets, cmp.Or(config.KeyLogWriter, io.Discard))
	config.SessionTicketsDisabled = true
	begin := tls.Client
	if role == Server {
		begin = tls.Server
	}
	conn := begin(&handshakeSocket{Conn: c.Conn, in: &c.in}, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return tls.ConnectionState{}, err
	}
	state := conn.ConnectionState()
	s, err := suiteOf(state.CipherSuite)
	if err != nil {
		return state, err
	}
	return state, errors.Join(c.writeKey.set(s, secrets[role]), c.readKey.set(s, secrets[1-role]))
}

// handshakeSocket gives crypto/tls one record at a time, so that it reads none of the data.
type handshakeSocket struct {
	net.Conn
	in     *input
	record []byte
}

// Read implements net.Conn.
func (s *handshakeSocket) Read(p []byte) (n int, err error) {
	if len(s.record) == 0 {
		s.record, err = s.in.next(s.Conn, false)
	}
	n = copy(p, s.record)
	s.record = s.record[n:]
	return n, err
}

// trafficSecrets takes the secret of each Role from the key log.
type trafficSecrets [2][]byte

// Write takes one line.
func (s *trafficSecrets) Write(line []byte) (_ int, err error) {
	fields := strings.Fields(string(line))
	for role, label := range [...]string{Client: "CLIENT_TRAFFIC_SECRET_0", Server: "SERVER_TRAFFIC_SECRET_0"} {
		if len(fields) == 3 && fields[0] == label {
			s[role], err = hex.DecodeString(fields[2])
		}
	}
	return len(line), err
}
