package masterkey

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// KeyBytes is the size of a derived key, and the minimum size of a master key.
const KeyBytes = 32

// FingerprintBytes is the size of a Fingerprint.
const FingerprintBytes = 8

// Fingerprint identifies a master key and is not secret. The zero value means no key.
type Fingerprint [FingerprintBytes]byte

// String returns the fingerprint in hexadecimal.
func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

// FingerprintOf reverses Fingerprint.Bytes. It returns zero unless b has the right length.
func FingerprintOf(b []byte) Fingerprint {
	if len(b) != FingerprintBytes {
		return Fingerprint{}
	}
	return Fingerprint(b)
}

// IsZero reports whether f stands for no key.
func (f Fingerprint) IsZero() bool { return f == Fingerprint{} }

// Bytes returns the fingerprint as a slice, or nil if it is zero.
func (f Fingerprint) Bytes() []byte {
	if f.IsZero() {
		return nil
	}
	return f[:]
}

// MarshalText implements encoding.TextMarshaler.
func (f Fingerprint) MarshalText() ([]byte, error) { return []byte(f.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (f *Fingerprint) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(string(text))
	if err != nil || len(b) != FingerprintBytes {
		return fmt.Errorf("invalid master key fingerprint %.32q", text)
	}
	*f = Fingerprint(b)
	return nil
}

// Key is a master key. It prints as its fingerprint.
type Key struct {
	// derive hides the secret in a closure, where neither fmt nor a logger can reach it.
	derive      func(info string, salt []byte) []byte
	fingerprint Fingerprint
}

func newKey(material []byte) *Key {
	secret := sha256.Sum256(material)
	k := &Key{derive: func(info string, salt []byte) []byte {
		return must(hkdf.Key(sha256.New, secret[:], salt, info, KeyBytes))
	}}
	k.fingerprint = Fingerprint(k.Derive("fingerprint", nil))
	return k
}

// Fingerprint returns the key's fingerprint, or zero if k is nil.
func (k *Key) Fingerprint() Fingerprint {
	if k == nil {
		return Fingerprint{}
	}
	return k.fingerprint
}

// String names the key by its fingerprint.
func (k *Key) String() string { return "master key " + k.Fingerprint().String() }

// Derive returns a key of KeyBytes bytes. Keys that differ in purpose or salt are independent.
func (k *Key) Derive(purpose string, salt []byte) []byte { return k.derive("claudefs "+purpose, salt) }

// Block returns AES-256 under a derived key.
func (k *Key) Block(purpose string, salt []byte) cipher.Block {
	return must(aes.NewCipher(k.Derive(purpose, salt)))
}

// RandomNonceAEAD returns AES-256-GCM under a derived key. Seal prepends a random nonce, and the
// nonce argument is nil.
func (k *Key) RandomNonceAEAD(purpose string, salt []byte) cipher.AEAD {
	return must(cipher.NewGCMWithRandomNonce(k.Block(purpose, salt)))
}

// must unwraps the result of a constructor that fails only for invalid sizes.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
