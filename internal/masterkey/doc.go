// Package masterkey loads a cluster's master key and derives other keys from it.
//
// The master key never encrypts anything itself. Each use derives its own key with HKDF-SHA-256
// from a purpose and a salt, and stores the master key's fingerprint beside the result:
//
//	ring, err := masterkey.Options{Source: masterkey.Source{File: path}}.Load(ctx, dataDir)
//	aead := ring.Current().RandomNonceAEAD("backup", salt)
//	...
//	key, err := ring.Find(fingerprint) // explains a wrong or missing key
//
// A [Ring] also holds the previous keys while the master key is being changed. A nil *Ring means
// that no key was given. All values are immutable and safe for concurrent use.
package masterkey
