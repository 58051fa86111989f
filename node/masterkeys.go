package node

import (
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
)

// MasterKeys are the current master key and the keys that it replaces. They are immutable. Packages
// raftmeta, raftmeta/kv and raftmeta/wal take the same type.
type MasterKeys = masterkey.Ring

// NewMasterKeys returns keys that encrypt with current, and decrypt with previous as well. Each key
// has the format of a --master-key-file: at least 32 random bytes, raw, in hexadecimal or in
// base64.
func NewMasterKeys(current []byte, previous ...[]byte) (*MasterKeys, error) {
	var keys []*masterkey.Key
	for i, data := range append([][]byte{current}, previous...) {
		key, err := masterkey.Parse(data)
		if err != nil {
			return nil, cfs.E(fmt.Sprint("master key ", i+1), cfs.Invalid, err)
		}
		keys = append(keys, key)
	}
	return masterkey.NewRing(keys[0], keys[1:]...), nil
}
