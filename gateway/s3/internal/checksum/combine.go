package checksum

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// Part is one part of a multipart object.
type Part struct {
	Value     string // its full-object checksum
	SizeBytes uint64
}

// Combine returns the checksum of type t for the concatenation of parts. Only a CRC can be combined
// into a full-object checksum.
func Combine(a Algorithm, t types.ChecksumType, parts []Part) (Sum, error) {
	h := NewHash(a)
	c, isCRC := crcOf(a)
	if h == nil || t != types.ChecksumTypeComposite && !isCRC {
		return Sum{}, fmt.Errorf("cannot combine %q checksums into one of type %q", a, t)
	}
	var whole uint64
	for _, p := range parts {
		raw, err := base64.StdEncoding.DecodeString(p.Value)
		if err != nil || len(raw) != h.Size() {
			return Sum{}, fmt.Errorf("invalid %s checksum %q", a, p.Value)
		}
		if t == types.ChecksumTypeComposite {
			h.Write(raw)
			continue
		}
		var padded [8]byte
		copy(padded[8-len(raw):], raw)
		whole = c.shift(whole, p.SizeBytes) ^ binary.BigEndian.Uint64(padded[:])
	}
	if t == types.ChecksumTypeComposite {
		return Sum{a, t, fmt.Sprintf("%s-%d", Of(a, h).Value, len(parts))}, nil
	}
	raw := binary.BigEndian.AppendUint64(nil, whole)[8-h.Size():]
	return Sum{a, types.ChecksumTypeFullObject, base64.StdEncoding.EncodeToString(raw)}, nil
}

// crc is arithmetic modulo a CRC's polynomial. Values are bit-reversed, so the highest bit is the
// coefficient of x^0.
type crc struct {
	poly uint64
	one  uint64
}

func crcOf(a Algorithm) (c crc, ok bool) {
	switch a {
	case types.ChecksumAlgorithmCrc32:
		return crc{crc32.IEEE, 1 << 31}, true
	case types.ChecksumAlgorithmCrc32c:
		return crc{crc32.Castagnoli, 1 << 31}, true
	case types.ChecksumAlgorithmCrc64nvme:
		return crc{0x9a6c9329ac4bc9b5, 1 << 63}, true
	}
	return crc{}, false
}

// shift returns sum * x^(8n), which is what sum contributes to the CRC after n more bytes.
func (c crc) shift(sum, n uint64) uint64 {
	for power := c.one >> 8; n != 0; n >>= 1 {
		if n&1 != 0 {
			sum = c.multiply(sum, power)
		}
		power = c.multiply(power, power)
	}
	return sum
}

func (c crc) multiply(a, b uint64) (product uint64) {
	for bit := c.one; bit != 0; bit >>= 1 {
		if a&bit != 0 {
			product ^= b
		}
		b = b>>1 ^ c.poly*(b&1)
	}
	return product
}
