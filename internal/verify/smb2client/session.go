package smb2client

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strings"

	//lint:ignore SA1019 NTLM requires MD4.
	"golang.org/x/crypto/md4"
)

const (
	cmdNegotiate    = 0
	cmdSessionSetup = 1
	cmdTreeConnect  = 3

	dialect302     uint16 = 0x0302
	signingEnabled uint8  = 1
	capLargeMTU    uint32 = 4

	ntlmSignature = "NTLMSSP\x00"
	// ntlmFlags request Unicode, the target's name, NTLM and extended session security.
	ntlmFlags uint32 = 0x1 | 0x4 | 0x200 | 0x80000
)

// Dial connects to a share.
func Dial(ctx context.Context, addr, share, user, password string) (*Client, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := newClient(conn)
	if err = c.logOn(ctx, user, password); err == nil {
		err = c.connectTree(ctx, share)
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("connect to share %s at %s as %s: %w", share, addr, user, err)
	}
	return c, nil
}

func (c *Client) logOn(ctx context.Context, user, password string) error {
	err := c.call(ctx, &request{command: cmdNegotiate, body: pack(uint16(36), uint16(1),
		uint16(signingEnabled), zeros(2), capLargeMTU, rand.Text()[:16], zeros(8), dialect302)})
	if err != nil {
		return err
	}
	setup := func(token []byte) *request {
		return &request{command: cmdSessionSetup, body: pack(uint16(25), zeros(1), signingEnabled,
			zeros(8), uint16(headerBytes+24), uint16(len(token)), zeros(8), token)}
	}
	first := setup(pack(ntlmSignature, uint32(1), ntlmFlags, zeros(16)))
	if err := c.call(ctx, first); !errors.Is(err, statusMoreProcessing) {
		return errors.Join(errors.New("no NTLM challenge"), err)
	}
	c.sessionID = binary.LittleEndian.Uint64(first.reply[40:])
	place := uint32At(first.reply, headerBytes+4)
	challenge, err := section(first.reply, place&0xffff, place>>16)
	if err != nil {
		return err
	}
	token, err := ntlmAuthenticate(challenge, user, password)
	if err != nil {
		return err
	}
	return c.call(ctx, setup(token))
}

// ntlmAuthenticate returns the NTLMv2 reply to a challenge message, with an empty domain.
func ntlmAuthenticate(challenge []byte, user, password string) ([]byte, error) {
	nonce, err := section(challenge, 24, 8)
	if err != nil {
		return nil, err
	}
	targetInfo, err := section(challenge, uint32At(challenge, 44), uint32At(challenge, 40)&0xffff)
	if err != nil {
		return nil, err
	}
	mac := func(key, text []byte) []byte {
		h := hmac.New(md5.New, key)
		h.Write(text)
		return h.Sum(nil)
	}
	hash := md4.New()
	hash.Write(toUTF16(password))
	key := mac(hash.Sum(nil), toUTF16(strings.ToUpper(user)))
	blob := pack("\x01\x01", zeros(14), rand.Text()[:8], zeros(4), targetInfo, zeros(4))
	response := append(mac(key, pack(nonce, blob)), blob...)

	const fixedBytes = 64
	message, payload := pack(ntlmSignature, uint32(3)), []byte(nil)
	// The fields are the LM and NT responses, domain, user, workstation and session key.
	for _, field := range [][]byte{zeros(24), response, nil, toUTF16(user), nil, nil} {
		message = pack(message, uint16(len(field)), uint16(len(field)), uint32(fixedBytes+len(payload)))
		payload = append(payload, field...)
	}
	return pack(message, ntlmFlags, payload), nil
}

func (c *Client) connectTree(ctx context.Context, share string) error {
	path := toUTF16(`\\localhost\` + share)
	r := &request{command: cmdTreeConnect, body: pack(uint16(9), zeros(2), uint16(headerBytes+8), uint16(len(path)), path)}
	if err := c.call(ctx, r); err != nil {
		return err
	}
	c.treeID = uint32At(r.reply, 36)
	return nil
}
