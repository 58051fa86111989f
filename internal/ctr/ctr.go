// Package ctr provides random access to a counter-mode key stream.
package ctr

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
)

// XOR stores src, combined with the key stream from byte off on, in dst. The slices must overlap
// entirely or not at all. The counter starts at zero, so each key may encrypt only one message.
func XOR(block cipher.Block, dst, src []byte, off uint64) {
	var iv [aes.BlockSize]byte
	binary.BigEndian.PutUint64(iv[8:], off/aes.BlockSize)
	stream := cipher.NewCTR(block, iv[:])
	if skip := iv[:off%aes.BlockSize]; len(skip) > 0 {
		stream.XORKeyStream(skip, skip)
	}
	stream.XORKeyStream(dst, src)
}
