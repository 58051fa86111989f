package schema

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
)

// MuteKey returns the key of a health check's mute.
func MuteKey(code string) []byte { return append([]byte{PrefixMute}, code...) }

// EncodeMute encodes a mute.
func EncodeMute(m cfs.Mute) []byte {
	e := newEncoder(64)
	e.bytes([]byte(m.Code))
	e.u64(uint64(m.UntilNS))
	e.bytes([]byte(m.Note))
	return e.b
}

// DecodeMute decodes a mute.
func DecodeMute(b []byte) (cfs.Mute, bool) {
	d := newDecoder(b)
	m := cfs.Mute{Code: string(d.bytes()), UntilNS: int64(d.u64()), Note: string(d.bytes())}
	return m, d.ok() && m.Valid()
}

func validMute(k, v []byte) bool {
	m, ok := DecodeMute(v)
	return ok && bytes.Equal(k, MuteKey(m.Code))
}
