package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// stackKeyBytes is a constant capacity for keys with names, so that most stay on the stack.
const stackKeyBytes = 64

// Key returns a key whose only field is a number. It is also the prefix of longer keys.
func Key(p byte, a uint64) []byte {
	k := make([]byte, 1, 9)
	k[0] = p
	return binary.BigEndian.AppendUint64(k, a)
}

func key2(p byte, a, b uint64) []byte {
	k := make([]byte, 1, 17)
	k[0] = p
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(k, a), b)
}

// SubKey returns a key in a table whose second byte gives the kind of row.
func SubKey(prefix, kind byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefix, kind}, n)
}

// After returns the first key above all keys with a prefix, or nil if there is none.
func After(prefix []byte) []byte {
	end := append([]byte(nil), prefix...)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

// Uint64 reads a field of a key.
func Uint64(b []byte) uint64 { return binary.BigEndian.Uint64(b) }

// Uint32 reads a field of a key.
func Uint32(b []byte) uint32 { return binary.BigEndian.Uint32(b) }

// InoAt returns the inode number at an offset of a key.
func InoAt(key []byte, off int) cfs.Ino { return cfs.Ino(Uint64(key[off:])) }
