// Package ticket issues and verifies the tickets with which confined clients read stripes.
//
// A ticket is the AES encryption of a stripe's ID, which is a MAC because the ID is exactly one
// block. Each generation of each grant has its own key, which only servers know.
package ticket

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
)

const keyBytes = 32

// Key derives the key of a grant from a secret of the cluster.
func Key(secret []byte, g *cfs.Grant) ([]byte, error) {
	return hkdf.Key(sha256.New, secret, nil, fmt.Sprintf("claudefs ticket key: %x %d", g.ID, g.Generation), keyBytes)
}

// Issuer has the key of a grant. It is safe for concurrent use.
type Issuer struct{ block cipher.Block }

// NewIssuer returns the issuer with a key.
func NewIssuer(key []byte) (Issuer, error) {
	block, err := aes.NewCipher(key)
	return Issuer{block}, err
}

// Issue returns the ticket for a stripe.
func (i Issuer) Issue(id cfs.StripeID) (t cfs.Ticket) {
	binary.BigEndian.PutUint64(t[:], uint64(id.Session))
	binary.BigEndian.PutUint64(t[8:], id.Counter)
	i.block.Encrypt(t[:], t[:])
	return t
}

// Valid reports whether t is the ticket for a stripe.
func (i Issuer) Valid(id cfs.StripeID, t []byte) bool {
	want := i.Issue(id)
	return subtle.ConstantTimeCompare(want[:], t) == 1
}
