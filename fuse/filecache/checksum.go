package filecache

import "hash/crc32"

// checksum is the CRC-32C of a file or a block. A CRC is linear, so the parts can be added in
// any order.
type checksum uint32

func sumOf(p []byte) checksum { return checksum(crc32.Checksum(p, crc32.MakeTable(crc32.Castagnoli))) }

// add adds a part that is followed by restBytes more. Each byte must be added exactly once.
func (c *checksum) add(part []byte, restBytes uint64) {
	*c ^= checksum(multiply(shiftFactor(restBytes), uint32(sumOf(part))))
}

// shiftFactor returns what n following bytes multiply a part's CRC by, which is x^8 for each.
func shiftFactor(n uint64) uint32 {
	factor := uint32(1 << 31)
	for power := uint32(1 << (31 - 8)); n > 0; n >>= 1 {
		if n&1 != 0 {
			factor = multiply(factor, power)
		}
		power = multiply(power, power)
	}
	return factor
}

// multiply multiplies two polynomials modulo the CRC's. The top bit is the coefficient of x^0.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		product ^= (a >> 31) * b
		b = b>>1 ^ (b&1)*crc32.Castagnoli
	}
	return product
}
