package admin

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/revocation"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Token describes an enrolment token, which one machine can exchange for a certificate.
type Token struct {
	ID      string    `json:"id"`
	Role    string    `json:"role"` // the name of a cfs.Role
	Expires time.Time `json:"expires"`
	Token   string    `json:"token,omitempty"` // the secret; only CreateToken returns it
}

// Identity describes an enrolled key.
type Identity struct {
	Key      string     `json:"key"`
	Role     string     `json:"role"`           // the name of a cfs.Role
	Node     cfs.NodeID `json:"node,omitempty"` // set for a server
	Name     string     `json:"name"`           // chosen by the machine
	Enrolled time.Time  `json:"enrolled"`
	Revoked  bool       `json:"revoked"`
}

// wholeSeconds returns t in the form that results use.
func wholeSeconds(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

// CreateToken creates a token for a certificate with the given role. It expires after ttl.
func (c *Client) CreateToken(ctx context.Context, role cfs.Role, ttl time.Duration) (*Token, error) {
	if ttl < time.Millisecond {
		return nil, cfs.Errorf("", cfs.Usage, "invalid token lifetime %v: want at least 1ms", ttl)
	}
	reply, err := c.conn().Admin(ctx, wire.VerbTokenCreate, &wirepb.Admin{Role: uint32(role), TtlMs: uint64(ttl.Milliseconds())})
	if err != nil {
		return nil, err
	}
	t, err := pki.ParseToken(reply.Token)
	if err != nil {
		return nil, err
	}
	return &Token{ID: t.ID, Role: role.String(), Expires: wholeSeconds(time.Now().Add(ttl)), Token: reply.Token}, nil
}

// Tokens returns the unused tokens, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]Token, error) {
	a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryTokens})
	if err != nil {
		return nil, err
	}
	tokens := []Token{}
	for _, t := range a.Tokens {
		tokens = append(tokens, Token{ID: t.ID, Role: t.Role.String(), Expires: wholeSeconds(time.Unix(0, t.ExpiresNS))})
	}
	return tokens, nil
}

// RemoveToken deletes an unused token.
func (c *Client) RemoveToken(ctx context.Context, id string) (string, error) {
	return c.execute(ctx, wire.VerbTokenRemove, &wirepb.Admin{Text: id})
}

// Identities returns all enrolled keys, including revoked ones.
func (c *Client) Identities(ctx context.Context) ([]Identity, error) {
	m, err := c.conn().Map(ctx)
	if err != nil {
		return nil, err
	}
	revoked, err := revocation.All(ctx, m, c.conn().Query)
	if err != nil {
		return nil, err
	}
	identities := []Identity{}
	for q := (&cfs.Query{Kind: cfs.QueryEnrolled}); ; {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, k := range a.Enrolled {
			_, isRevoked := slices.BinarySearch(revoked, k.Key)
			identities = append(identities, Identity{
				Key: k.Key, Role: k.Role.String(), Node: k.Node, Name: k.Name,
				Enrolled: wholeSeconds(time.Unix(0, k.AtNS)), Revoked: isRevoked,
			})
			q.Name = k.Key
		}
		if !a.More || len(a.Enrolled) == 0 {
			return identities, nil
		}
	}
}

// Revoke permanently rejects all certificates of a key, and closes its connections. For the key of
// a server it first makes the check of Maintenance.OKToStop.
func (c *Client) Revoke(ctx context.Context, key string) (string, error) {
	return RevokeWith(ctx, c, key, Options{})
}

// RevokeWith is like c.Revoke, but Force skips the check.
func RevokeWith(ctx context.Context, c *Client, key string, opt Options) (string, error) {
	if !cfs.ValidKey(key) {
		return "", cfs.Errorf("", cfs.Usage, `invalid key ID %q: want %d lowercase hex digits, as shown by "cfs admin identity list"`, key, cfs.KeyDigits)
	}
	return c.execute(ctx, wire.VerbRevoke, &wirepb.Admin{Text: key, Force: opt.Force})
}
