package filecache

import "hash/crc32"

// checksum is the CRC-32C of a file. A CRC is linear, so the parts can be added in any order.
type checksum uint32

// add adds a part that is followed by restBytes in the file. Each byte must be added exactly once.
func (c *checksum) add(part []byte, restBytes uint64) {
	crc := crc32.Checksum(part, crc32.MakeTable(crc32.Castagnoli))
	// Each following byte multiplies the part's CRC by x^8.
	for power := uint32(1 << (31 - 8)); restBytes > 0; restBytes >>= 1 {
		if restBytes&1 != 0 {
			crc = multiply(crc, power)
		}
		power = multiply(power, power)
	}
	*c ^= checksum(crc)
}

// multiply multiplies two polynomials modulo the CRC's. The top bit is the coefficient of x^0.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		product ^= (a >> 31) * b
		b = b>>1 ^ (b&1)*crc32.Castagnoli
	}
	return product
}
