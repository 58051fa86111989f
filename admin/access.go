package admin

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/revocation"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Token describes an enrolment token, which machines exchange for certificates.
type Token struct {
	ID        string    `json:"id"`
	Role      string    `json:"role"` // the name of a cfs.Role
	Expires   time.Time `json:"expires"`
	Token     string    `json:"token,omitempty"` // the secret; only CreateToken returns it
	Uses      uint32    `json:"uses"`            // enrolments that are left
	Label     string    `json:"label,omitempty"`
	Grant     string    `json:"grant,omitempty"`
	Service   string    `json:"service,omitempty"`
	CreatedBy string    `json:"created_by,omitempty"` // the ID of a key, if it is known
}

// Identity describes an enrolled key.
type Identity struct {
	Key        string     `json:"key"`
	Role       string     `json:"role"`           // the name of a cfs.Role
	Node       cfs.NodeID `json:"node,omitempty"` // set for a server
	Name       string     `json:"name"`           // chosen by the machine
	Enrolled   time.Time  `json:"enrolled"`
	Revoked    bool       `json:"revoked"`
	Grant      string     `json:"grant,omitempty"`
	Service    string     `json:"service,omitempty"`
	EnrolledBy string     `json:"enrolled_by,omitempty"` // the creator of its token
}

// wholeSeconds returns t in the form that results use.
func wholeSeconds(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

// CreateToken creates a token for a certificate with the given role. It expires after ttl.
func (c *Client) CreateToken(ctx context.Context, role cfs.Role, ttl time.Duration) (*Token, error) {
	return c.CreateTokenWith(ctx, role, ttl, TokenOptions{})
}

// TokenOptions describe a token for a fleet of machines.
type TokenOptions struct {
	Uses  uint32 // the default is 1
	Label string
	Grant string // the name of the grant that confines its clients
	// Service is the NFS service that its gateways may take.
	Service string
}

// request returns the options as a request.
func (o TokenOptions) request(ctx context.Context, c *Client) (*wirepb.Admin, error) {
	req := &wirepb.Admin{Uses: o.Uses, Text: o.Label, Service: o.Service}
	if o.Service != "" {
		if err := c.checkLevel(ctx, "tokens for a service", cfs.LevelContainment); err != nil {
			return nil, err
		}
	}
	if o.Uses <= 1 && o.Label == "" && o.Grant == "" {
		return req, nil
	}
	// An older leader would ignore the options, and create a token for the whole cluster.
	if err := c.checkLevel(ctx, "tokens with a grant, a label or several uses", cfs.LevelTenants); err != nil || o.Grant == "" {
		return req, err
	}
	grants, _, err := c.accessRules(ctx)
	if i := slices.IndexFunc(grants, func(g cfs.Grant) bool { return g.Name == o.Grant }); i >= 0 {
		req.Grant = &wirepb.Grant{Id: uint64(grants[i].ID)}
	} else if err == nil {
		err = cfs.Errorf("", cfs.NotFound, `there is no grant %q: see "cfs admin grant list"`, o.Grant)
	}
	return req, err
}

// CreateTokenWith is like CreateToken, with options.
func (c *Client) CreateTokenWith(ctx context.Context, role cfs.Role, ttl time.Duration, opt TokenOptions) (*Token, error) {
	if ttl < time.Millisecond {
		return nil, cfs.Errorf("", cfs.Usage, "invalid token lifetime %v: want at least 1ms", units.FormatDuration(ttl))
	}
	req, err := opt.request(ctx, c)
	if err != nil {
		return nil, err
	}
	req.Role, req.TtlMs = uint32(role), uint64(ttl.Milliseconds())
	reply, err := c.conn().Admin(ctx, wire.VerbTokenCreate, req)
	if err != nil {
		return nil, err
	}
	t, err := pki.ParseToken(reply.Token)
	if err != nil {
		return nil, err
	}
	return &Token{ID: t.ID, Role: role.String(), Expires: wholeSeconds(time.Now().Add(ttl)), Token: reply.Token,
		Uses: max(opt.Uses, 1), Label: opt.Label, Grant: opt.Grant, Service: opt.Service}, nil
}

// Tokens returns the unused tokens, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]Token, error) {
	a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryTokens})
	if err != nil {
		return nil, err
	}
	grantName, err := c.grantNames(ctx)
	if err != nil {
		return nil, err
	}
	tokens := []Token{}
	for _, t := range a.Tokens {
		tokens = append(tokens, Token{ID: t.ID, Role: t.Role.String(), Expires: wholeSeconds(time.Unix(0, t.ExpiresNS)),
			Uses: t.ExtraUses + 1, Label: t.Label, Grant: grantName(t.Grant), Service: t.Service, CreatedBy: t.Creator})
	}
	return tokens, nil
}

// RemoveToken deletes an unused token.
func (c *Client) RemoveToken(ctx context.Context, id string) (string, error) {
	return c.execute(ctx, wire.VerbTokenRemove, &wirepb.Admin{Text: id})
}

// Identities returns all enrolled keys, including revoked ones.
func (c *Client) Identities(ctx context.Context) ([]Identity, error) {
	m, err := c.conn().BriefMap(ctx)
	if err != nil {
		return nil, err
	}
	revoked, err := revocation.All(ctx, m, c.conn().Query)
	if err != nil {
		return nil, err
	}
	grantName, err := c.grantNames(ctx)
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
				Enrolled: wholeSeconds(time.Unix(0, k.AtNS)), Revoked: isRevoked, Grant: grantName(k.Grant), Service: k.Service,
				EnrolledBy: k.Creator,
			})
			q.Name = k.Key
		}
		if !a.More || len(a.Enrolled) == 0 {
			return identities, nil
		}
	}
}

// Descendants returns the keys that are not revoked and came from a key: it has created their
// token, or one of its descendants has. It leaves out the key spare and those that came from it.
func Descendants(all []Identity, key, spare string) []Identity {
	children := map[string][]Identity{}
	for _, id := range all {
		if id.Key != key && id.Key != spare {
			children[id.EnrolledBy] = append(children[id.EnrolledBy], id)
		}
	}
	found := append([]Identity{}, children[key]...)
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].Key]...)
	}
	return slices.DeleteFunc(found, func(id Identity) bool { return id.Revoked })
}

// PossibleDescendants returns the keys that are not revoked, and may have come from a key although
// the cluster has not recorded that: they are newer, and their token had no known creator.
func PossibleDescendants(all []Identity, key string) []Identity {
	found := []Identity{}
	i := slices.IndexFunc(all, func(id Identity) bool { return id.Key == key })
	var since time.Time
	if i >= 0 {
		if role := pki.ParseRole(all[i].Role); role != cfs.RoleAdmin && role != cfs.RoleStorage {
			return found // It cannot create tokens.
		}
		since = all[i].Enrolled
	}
	for _, id := range all {
		if id.Key != key && id.EnrolledBy == "" && !id.Revoked && !id.Enrolled.Before(since) {
			found = append(found, id)
		}
	}
	return found
}

// Revoke permanently rejects all certificates of a key, closes its connections, and cancels the
// tokens that it has created. For the key of a server it first makes the check of
// Maintenance.OKToStop.
func (c *Client) Revoke(ctx context.Context, key string) (string, error) {
	return c.RevokeWith(ctx, key, Options{})
}

// RevokeWith is like Revoke, but Force skips the check.
func (c *Client) RevokeWith(ctx context.Context, key string, opt Options) (string, error) {
	if !cfs.ValidKey(key) {
		return "", cfs.Errorf("", cfs.Usage, `invalid key ID %q: want %d lowercase hex digits, as shown by "cfs admin identity list"`, key, cfs.KeyDigits)
	}
	return c.execute(ctx, wire.VerbRevoke, &wirepb.Admin{Text: key, Force: opt.Force})
}
