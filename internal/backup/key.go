package backup

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"io/fs"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
)

// KeySuffix is appended to a backup's path to name its default key file.
const KeySuffix = ".key"

// Key encrypts backups. It is derived from a master key or a key file, and reveals neither.
type Key struct {
	master      bool
	fingerprint masterkey.Fingerprint
	secret      []byte
}

// FromMaster returns the key for the backups of a cluster that has a master key.
func FromMaster(k *masterkey.Key) *Key {
	key := fromFile(k)
	key.master = true
	return key
}

func fromFile(k *masterkey.Key) *Key {
	return &Key{fingerprint: k.Fingerprint(), secret: k.Derive("backup", nil)}
}

// LoadKey reads a key file, which has the format of a master key file and must lie outside dataDir.
func LoadKey(ctx context.Context, path, dataDir string) (*Key, error) {
	k, err := masterkey.Source{File: path}.Load(ctx, "backup key", dataDir)
	if err != nil {
		return nil, cfs.E("", cfs.Usage, err)
	}
	return fromFile(k), nil
}

// encode returns the key's form in a request.
func (k *Key) encode() []byte {
	if k == nil {
		return nil
	}
	return slices.Concat(k.fingerprint[:], k.secret)
}

// DecodeKey returns the key of a request.
func DecodeKey(b []byte) (*Key, error) {
	if want := masterkey.FingerprintBytes + masterkey.KeyBytes; len(b) != want {
		return nil, cfs.Errorf("", cfs.Invalid, "the cluster has no master key, and the request's key has %d bytes, want %d", len(b), want)
	}
	return &Key{fingerprint: masterkey.Fingerprint(b), secret: b[masterkey.FingerprintBytes:]}, nil
}

// aead returns the cipher of one file. Its key depends on the whole header, which authenticates it.
func (k *Key) aead(header []byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, k.secret, header, "claudefs backup file", masterkey.KeyBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// ErrNoKey is wrapped by the error of File.FindKey if no key was given or found.
var ErrNoKey = errors.New("the key is missing")

// FindKey returns the key that f is encrypted with: one of masterKeys, or the one in keyFile. An
// empty keyFile selects the default.
func (f *File) FindKey(ctx context.Context, masterKeys *masterkey.Ring, keyFile string) (*Key, error) {
	if f.MasterKey {
		k, err := masterKeys.Find(f.Fingerprint)
		if masterKeys == nil && keyFile == "" {
			return nil, cfs.Errorf(f.op, cfs.Denied, "%w: %w", ErrNoKey, err)
		}
		if err != nil {
			return nil, cfs.E(f.op, cfs.Denied, err)
		}
		return FromMaster(k), nil
	}
	if keyFile == "" {
		keyFile = f.file.Name() + KeySuffix
		if _, err := hostfs.Stat(keyFile); errors.Is(err, fs.ErrNotExist) {
			return nil, cfs.Errorf(f.op, cfs.Denied, "%w: it is encrypted with backup key %s, and %s does not exist: pass --key-file",
				ErrNoKey, f.Fingerprint, keyFile)
		}
	}
	key, err := LoadKey(ctx, keyFile, "")
	if err == nil && key.fingerprint != f.Fingerprint {
		return nil, cfs.Errorf(f.op, cfs.Denied, "wrong key: it is encrypted with backup key %s, but the key in %s has fingerprint %s",
			f.Fingerprint, keyFile, key.fingerprint)
	}
	return key, err
}
