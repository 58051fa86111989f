package cfs

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
)

// The range of cookies. Lower values are left to front ends for the start of a listing, "." and
// "..". The highest off_t is left out, because the Linux NFS server takes it for the end of a
// directory.
const (
	MinCookie = 3
	MaxCookie = math.MaxInt64 - 1
)

// Cookie returns the position of a directory entry in a listing that is ordered by cookie.
//
// A cookie depends only on the name. It is therefore the same on every client and after a restart,
// and remains a valid position after the entry is removed. The hash is cryptographic so that a user
// cannot hide a file from a listing by choosing a name with the same cookie. It is part of the
// stored format.
func Cookie(name string) uint64 {
	var buf [MaxName]byte
	sum := sha256.Sum256(append(buf[:0], name...))
	return min(max(binary.BigEndian.Uint64(sum[:])>>1, MinCookie), MaxCookie)
}
