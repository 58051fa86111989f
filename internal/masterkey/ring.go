package masterkey

import (
	"errors"
	"fmt"
	"slices"
)

// Errors of Ring.Find and Ring.Unwrap.
var (
	ErrMissing = errors.New("no master key was given")
	ErrWrong   = errors.New("wrong master key")
	ErrDamaged = errors.New("the wrapped key is damaged")
)

// Ring is the current master key and the keys that it replaces. A nil Ring has no keys.
type Ring struct{ keys []*Key }

// NewRing returns a ring that encrypts with current and decrypts with any of the keys.
func NewRing(current *Key, previous ...*Key) *Ring {
	return &Ring{keys: append([]*Key{current}, previous...)}
}

// Keys returns all keys, the current one first. The caller must not modify the slice.
func (r *Ring) Keys() []*Key {
	if r == nil {
		return nil
	}
	return r.keys
}

// Current returns the key that new data is encrypted with, or nil if r is nil.
func (r *Ring) Current() *Key {
	if r == nil {
		return nil
	}
	return r.keys[0]
}

// Find returns the key with the given fingerprint. Otherwise the error wraps ErrMissing or
// ErrWrong, and names the fingerprints and the remedy.
func (r *Ring) Find(f Fingerprint) (*Key, error) {
	for _, k := range r.Keys() {
		if k.fingerprint == f {
			return k, nil
		}
	}
	return nil, Mismatch(f, r.Current().Fingerprint())
}

// Has reports whether the ring has the key with the given fingerprint.
func (r *Ring) Has(f Fingerprint) bool {
	return slices.ContainsFunc(r.Keys(), func(k *Key) bool { return k.fingerprint == f })
}

// Previous returns the key that the current one replaces, or nil.
func (r *Ring) Previous() *Key {
	if len(r.Keys()) < 2 {
		return nil
	}
	return r.keys[1]
}

// Mismatch returns the error for data under the key want, if the key given was offered instead.
func Mismatch(want, given Fingerprint) error {
	if given.IsZero() {
		return fmt.Errorf("encrypted with master key %s, but %w: pass --master-key-file, --master-key-credential or --master-key-command", want, ErrMissing)
	}
	return fmt.Errorf("encrypted with master key %s, but the %w was given (%s)", want, ErrWrong, given)
}

// Wrap encrypts and authenticates a secret. The result starts with the key's fingerprint.
func (k *Key) Wrap(purpose string, secret []byte) []byte {
	f := k.fingerprint
	return k.RandomNonceAEAD(purpose, nil).Seal(f[:], nil, secret, nil)
}

// WrappedBy returns the fingerprint of the key that wrapped a secret, or zero if it is too short.
func WrappedBy(wrapped []byte) Fingerprint {
	if len(wrapped) < FingerprintBytes {
		return Fingerprint{}
	}
	return Fingerprint(wrapped)
}

// Unwrap reverses Key.Wrap with the matching key of the ring.
func (r *Ring) Unwrap(purpose string, wrapped []byte) ([]byte, error) {
	if len(wrapped) < FingerprintBytes {
		return nil, ErrDamaged
	}
	k, err := r.Find(WrappedBy(wrapped))
	if err != nil {
		return nil, err
	}
	secret, err := k.RandomNonceAEAD(purpose, nil).Open(nil, nil, wrapped[FingerprintBytes:], nil)
	if err != nil {
		return nil, ErrDamaged
	}
	return secret, nil
}
