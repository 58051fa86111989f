// Package tlsrecord carries the application data of a TLS 1.3 connection (RFC 8446, section 5).
//
//	conn := tlsrecord.New(socket, nil)
//	state, err := conn.Handshake(ctx, tlsrecord.Client, config)
//	err = conn.WriteParts(parts, send)
//
// crypto/tls does the handshake, and Go's libraries all cryptography. Only the framing is
// here, because crypto/tls handles one 16 KiB record at a time in buffers of its own. A Conn moves
// many records in one system call, and decrypts into the caller's memory. Any TLS 1.3 peer works.
package tlsrecord
