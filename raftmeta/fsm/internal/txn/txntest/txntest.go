// Package txntest has a small in-memory store for the tests of the state machine's parts.
package txntest

import (
	"maps"
	"slices"
)

// KV implements txn.KV.
type KV map[string][]byte

// Get implements txn.KV.
func (m KV) Get(key []byte) ([]byte, bool, error) {
	val, ok := m[string(key)]
	return val, ok, nil
}

// Scan implements txn.KV.
func (m KV) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if key >= string(lo) && (hi == nil || key < string(hi)) {
			if more, err := fn([]byte(key), m[key]); !more || err != nil {
				return err
			}
		}
	}
	return nil
}

// Set implements txn.KV.
func (m KV) Set(key, val []byte) error {
	m[string(key)] = slices.Clone(val)
	return nil
}

// Delete implements txn.KV.
func (m KV) Delete(key []byte) error {
	delete(m, string(key))
	return nil
}
