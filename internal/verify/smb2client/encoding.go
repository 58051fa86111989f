package smb2client

import (
	"encoding/binary"
	"unicode/utf16"
)

// pack concatenates strings, byte slices and little-endian integers of fixed sizes.
func pack(fields ...any) (b []byte) {
	for _, field := range fields {
		if text, ok := field.(string); ok {
			field = []byte(text)
		}
		var err error
		if b, err = binary.Append(b, binary.LittleEndian, field); err != nil {
			panic(err) // The caller has passed a type without a fixed size.
		}
	}
	return b
}

func zeros(n int) []byte { return make([]byte, n) }

func toUTF16(text string) []byte { return pack(utf16.Encode([]rune(text))) }

// uint32At returns the integer at an offset, or 0 if b is too short.
func uint32At(b []byte, off int) uint32 {
	if off+4 > len(b) {
		return 0
	}
	return binary.LittleEndian.Uint32(b[off:])
}

// section returns n bytes at an offset, or an error if b is too short.
func section(b []byte, off, n uint32) ([]byte, error) {
	if uint64(off)+uint64(n) > uint64(len(b)) {
		return nil, errMalformed
	}
	return b[off:][:n], nil
}
