package pki

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base32"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	tokenPrefix = "cfs1."
	idBytes     = 8
	secretBytes = 16
	pinBytes    = 16
	tokenBytes  = idBytes + secretBytes + pinBytes
)

// Token is what a machine shows to be given a certificate.
type Token struct {
	ID     string // hex
	secret [secretBytes]byte
	pin    [pinBytes]byte // of the authority
}

// NewToken is NewTokenFor without a grant.
func NewToken(ca *cfs.CA, role cfs.Role, expires time.Time) (Token, cfs.Token, error) {
	return NewTokenFor(ca, role, 0, expires)
}

// NewTokenFor returns a token of a cluster, and the record that the cluster keeps of it.
func NewTokenFor(ca *cfs.CA, role cfs.Role, grant cfs.GrantID, expires time.Time) (Token, cfs.Token, error) {
	t := Token{pin: pinOf(ca.Cert)}
	if _, err := rand.Read(t.secret[:]); err != nil {
		return Token{}, cfs.Token{}, cfs.E("generate token", cfs.IO, err)
	}
	t.ID = t.idFor(role, grant)
	return t, cfs.Token{ID: t.ID, Hash: t.Hash(), Role: role, Grant: grant, ExpiresNS: expires.UnixNano()}, nil
}

// idFor returns the ID that the token has if it gives this access. Its halves are checksums of the
// secret, and of the secret with the access. A machine can therefore compare even a spent token
// with its certificate. The cluster never relies on them.
func (t Token) idFor(role cfs.Role, grant cfs.GrantID) string {
	plain := sha256.Sum256(fmt.Appendf(nil, "token ID %x", t.secret))
	access := sha256.Sum256(fmt.Appendf(nil, "token ID %x %d %d", t.secret, uint8(role), uint64(grant)))
	return hex.EncodeToString(plain[:idBytes/2]) + hex.EncodeToString(access[:idBytes/2])
}

// Gives reports whether the token gives exactly the access of a certificate. known is false for a
// token of 0.3.0 or earlier, whose ID is random.
func (t Token) Gives(who cfs.Principal) (same, known bool) {
	id := t.idFor(who.Role, who.Grant)
	return t.ID == id, strings.HasPrefix(t.ID, id[:len(id)/2])
}

// Role returns the role that the token gives, or cfs.RoleNone for a token of 0.3.0 or earlier.
func (t Token) Role() cfs.Role {
	for role := cfs.RoleStorage; role <= cfs.MaxRole; role++ {
		if same, known := t.Gives(cfs.Principal{Role: role}); !known {
			return cfs.RoleNone
		} else if same {
			return role
		}
	}
	return cfs.RoleClient // It is for a grant.
}

// ValidTokenID reports whether s has the form of a token's ID.
func ValidTokenID(s string) bool {
	id, err := hex.DecodeString(s)
	return err == nil && len(id) == idBytes
}

// text is base32 in small letters: it survives being read aloud and double-clicked.
func encoding() *base32.Encoding {
	return base32.StdEncoding.WithPadding(base32.NoPadding)
}

// String is the token as people hand it on: whoever has it can enrol.
func (t Token) String() string {
	id, _ := hex.DecodeString(t.ID) // a token is made, or parsed, with an id in hex
	b := append(append(id, t.secret[:]...), t.pin[:]...)
	return tokenPrefix + strings.ToLower(encoding().EncodeToString(b))
}

// ParseToken reads a token. The error does not repeat it.
func ParseToken(text string) (Token, error) {
	const op = "invalid token"
	body, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	if !ok {
		return Token{}, cfs.Errorf(op, cfs.Denied, "must start with %q", tokenPrefix)
	}
	b, err := encoding().DecodeString(strings.ToUpper(body))
	if err != nil || len(b) != tokenBytes {
		return Token{}, cfs.Errorf(op, cfs.Denied, "truncated or mistyped")
	}
	t := Token{ID: hex.EncodeToString(b[:idBytes])}
	copy(t.secret[:], b[idBytes:])
	copy(t.pin[:], b[idBytes+secretBytes:])
	if !strings.EqualFold(t.String(), tokenPrefix+body) {
		return Token{}, cfs.Errorf(op, cfs.Denied, "mistyped") // bits that mean nothing are set
	}
	return t, nil
}

// Hash is what the cluster knows of the secret.
func (t Token) Hash() []byte {
	sum := sha256.Sum256(t.secret[:])
	return sum[:]
}

// Trusts checks that certs, as a server shows them, end at the authority that the token names, and is that.
func (t Token) Trusts(certs []*x509.Certificate) (*x509.Certificate, error) {
	const op = "certificate"
	for _, c := range certs {
		if c.IsCA && pinOf(c.Raw) == t.pin {
			return c, nil
		}
	}
	return nil, cfs.Errorf(op, cfs.Denied, "does not belong to the token's cluster; check the token and the server's address")
}
