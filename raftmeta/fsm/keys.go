package fsm

import "github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"

// Folder is the prefix that the keys of all entries of a directory share, if key is that of
// an entry. It lies in key.
func Folder(key []byte) (prefix []byte, ok bool) {
	const n = 1 + 8
	if len(key) <= n || key[0] != schema.PrefixDirent {
		return nil, false
	}
	return key[:n], true
}

// SetOnce reports that the machine sets a key only while it has no row.
func SetOnce(key []byte) bool { return len(key) > 0 && key[0] == schema.PrefixReply }

// After is the first key that is larger than every key with the prefix; nil for none.
func After(prefix []byte) []byte { return schema.After(prefix) }
