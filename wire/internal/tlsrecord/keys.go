package tlsrecord

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"

	"golang.org/x/crypto/chacha20poly1305"
)

var errBadRecord = errors.New("tls: bad record MAC")

// suite is a cipher suite of TLS 1.3.
type suite struct {
	hash     func() hash.Hash
	keyBytes int
	newAEAD  func(key []byte) (cipher.AEAD, error)
}

func suiteOf(id uint16) (suite, error) {
	switch id {
	case tls.TLS_AES_128_GCM_SHA256:
		return suite{sha256.New, 16, newGCM}, nil
	case tls.TLS_AES_256_GCM_SHA384:
		return suite{sha512.New384, 32, newGCM}, nil
	case tls.TLS_CHACHA20_POLY1305_SHA256:
		return suite{sha256.New, 32, chacha20poly1305.New}, nil
	}
	return suite{}, fmt.Errorf("tls: unsupported cipher suite %s", tls.CipherSuiteName(id))
}

func newGCM(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// expand is HKDF-Expand-Label with an empty context (section 7.1).
func (s suite) expand(secret []byte, label string, n int) ([]byte, error) {
	label = "tls13 " + label
	return hkdf.Expand(s.hash, secret, string([]byte{0, byte(n), byte(len(label))})+label+"\x00", n)
}

// trafficKey protects the records of one direction.
type trafficKey struct {
	suite     suite
	secret    []byte
	aead      cipher.AEAD
	iv, nonce [12]byte
	seq       uint64
}

// set derives the key from a traffic secret (section 7.3).
func (k *trafficKey) set(s suite, secret []byte) error {
	if len(secret) != s.hash().Size() {
		return errors.New("tls: the handshake gave no traffic secret")
	}
	key, keyErr := s.expand(secret, "key", s.keyBytes)
	iv, ivErr := s.expand(secret, "iv", len(k.iv))
	aead, err := s.newAEAD(key)
	if err = errors.Join(keyErr, ivErr, err); err == nil {
		*k = trafficKey{suite: s, secret: secret, aead: aead, iv: [12]byte(iv)}
	}
	return err
}

// update moves to the next secret (section 7.2).
func (k *trafficKey) update() error {
	secret, err := k.suite.expand(k.secret, "traffic upd", len(k.secret))
	if err != nil {
		return err
	}
	return k.set(k.suite, secret)
}

// nextNonce consumes a sequence number.
func (k *trafficKey) nextNonce() []byte {
	k.nonce = k.iv
	binary.BigEndian.PutUint64(k.nonce[4:], binary.BigEndian.Uint64(k.iv[4:])^k.seq)
	k.seq++
	return k.nonce[:]
}

// seal encrypts in place the record that ends buf. At start, it has room for a header.
func (k *trafficKey) seal(buf []byte, start int, kind byte) []byte {
	buf = append(buf, kind)
	header, content := buf[start:start+headerBytes], buf[start+headerBytes:]
	header[0], header[1], header[2] = typeData, 3, 3
	binary.BigEndian.PutUint16(header[3:], uint16(len(content)+tagBytes))
	return k.aead.Seal(buf[:start+headerBytes], k.nextNonce(), content, header)
}

// open authenticates a record, and decrypts it into dst.
func (k *trafficKey) open(dst, record []byte) (content []byte, kind byte, _ error) {
	inner, err := k.aead.Open(dst, k.nextNonce(), record[headerBytes:], record[:headerBytes])
	if err != nil || record[0] != typeData || len(inner) > maxPlaintext+1 {
		return nil, 0, errBadRecord
	}
	if inner = bytes.TrimRight(inner, "\x00"); len(inner) == 0 { // padding
		return nil, 0, errBadRecord
	}
	return inner[:len(inner)-1], inner[len(inner)-1], nil
}
