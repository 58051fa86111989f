package admin

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// prepareTimeout limits the creation or change of a grant, which visits all files of its new paths.
const prepareTimeout = 24 * time.Hour

// RateLimit bounds the work of clients. Zero means no limit.
type RateLimit struct {
	Ops   uint64 `json:"ops_per_second"`   // metadata operations
	Bytes uint64 `json:"bytes_per_second"` // read and written together
}

// Grant confines clients to the volumes at some absolute paths.
type Grant struct {
	Name      string    `json:"name"`
	ReadWrite []string  `json:"rw"`
	ReadOnly  []string  `json:"ro"`
	Limit     RateLimit `json:"limit"` // for all its clients together
	// Privileged lets its clients make device nodes, file capabilities and set-ID files of ID 0.
	// If it is nil, CreateGrant does not allow them, and SetGrant leaves that as it is.
	Privileged *bool `json:"privileged"`
}

// ClientLimit is the rate limit of the clients with a key.
type ClientLimit struct {
	Key   string    `json:"key"`
	Limit RateLimit `json:"limit"`
}

// accessRules returns the grants and the limits of clients. A cluster below cfs.LevelTenants has
// none.
func (c *Client) accessRules(ctx context.Context) (grants []cfs.Grant, limits []cfs.ClientLimit, _ error) {
	if m, err := c.conn().BriefMap(ctx); err != nil || m.Level < cfs.LevelTenants {
		return nil, nil, err
	}
	for q := (&cfs.Query{Kind: cfs.QueryGrants}); ; q.Off = uint64(grants[len(grants)-1].ID) + 1 {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return nil, nil, err
		}
		if grants, limits = append(grants, a.Grants...), append(limits, a.ClientLimits...); !a.More || len(a.Grants) == 0 {
			return grants, limits, nil
		}
	}
}

// grantNames returns the name of each grant, and "" for ID 0.
func (c *Client) grantNames(ctx context.Context) (func(cfs.GrantID) string, error) {
	grants, _, err := c.accessRules(ctx)
	names := map[cfs.GrantID]string{0: ""}
	for _, g := range grants {
		names[g.ID] = g.Name
	}
	return func(id cfs.GrantID) string {
		if name, ok := names[id]; ok {
			return name
		}
		return "(removed)"
	}, err
}

// checkLevel returns an error unless the cluster has a feature level. An older leader could not
// explain that.
func (c *Client) checkLevel(ctx context.Context, what string, level cfs.Level) error {
	if err := c.awaitVolumes(ctx); err != nil && !errors.Is(err, cfs.Unsupported) {
		return err
	}
	m, err := c.conn().BriefMap(ctx)
	if err == nil && m.Level < level {
		err = cfs.Errorf("", cfs.Unsupported, `%s need feature level %d, but the cluster is at level %d: upgrade every server, then run "cfs admin upgrade finish"`,
			what, level, m.Level)
	}
	return err
}

// Grants returns all grants by name, with the current paths of their volumes.
func (c *Client) Grants(ctx context.Context) ([]Grant, error) {
	stored, _, err := c.accessRules(ctx)
	if err != nil || len(stored) == 0 {
		return []Grant{}, err
	}
	volumes, err := c.Volumes(ctx, "/")
	paths := map[cfs.VolumeID]string{}
	for _, v := range volumes {
		paths[v.ID] = v.Path
	}
	var grants []Grant
	for _, g := range stored {
		out := Grant{Name: g.Name, ReadWrite: []string{}, ReadOnly: []string{}, Limit: RateLimit(g.Limit), Privileged: new(!g.Unprivileged)}
		for _, v := range g.Volumes {
			switch dir := paths[v.Volume]; {
			case dir == "" || v.Mode == cfs.GrantNone:
			case v.Mode == cfs.GrantReadOnly:
				out.ReadOnly = append(out.ReadOnly, dir)
			default:
				out.ReadWrite = append(out.ReadWrite, dir)
			}
		}
		grants = append(grants, out)
	}
	return sortedBy(grants, func(g Grant) string { return g.Name }), err
}

// CreateGrant creates a grant. It first makes each of its directories a volume, and copies the data
// that shares stripes with other volumes, which can take long. The error is of kind cfs.Exists if
// the name is taken.
func (c *Client) CreateGrant(ctx context.Context, g Grant) (string, error) {
	return c.changeGrant(ctx, wire.VerbGrantCreate, g)
}

// SetGrant replaces the limit of a grant, and all its paths if g has any. Clients first commit
// their writes to the paths that they lose.
func (c *Client) SetGrant(ctx context.Context, g Grant) (string, error) {
	return c.changeGrant(ctx, wire.VerbGrantSet, g)
}

// RemoveGrant deletes a grant and its tokens, and cuts its clients off. Its volumes stay.
func (c *Client) RemoveGrant(ctx context.Context, name string) (string, error) {
	return c.changeGrant(ctx, wire.VerbGrantRemove, Grant{Name: name})
}

func (c *Client) changeGrant(ctx context.Context, verb wire.Verb, g Grant) (string, error) {
	if err := c.checkLevel(ctx, "grants", cfs.LevelTenants); err != nil {
		return "", err
	}
	if g.Privileged != nil && !*g.Privileged { // An older leader would ignore it.
		if err := c.checkLevel(ctx, "unprivileged grants", cfs.LevelDurability); err != nil {
			return "", err
		}
	}
	want := cfs.Grant{Name: g.Name, Limit: cfs.RateLimit(g.Limit)}
	for i, dir := range slices.Concat(g.ReadWrite, g.ReadOnly) {
		attr, err := c.liveDir(ctx, dir)
		if err != nil {
			return "", err
		}
		v := cfs.GrantVolume{Root: attr.Ino, Path: path.Clean(dir), Mode: cfs.GrantReadOnly}
		if i < len(g.ReadWrite) {
			v.Mode = cfs.GrantReadWrite
		}
		want.Volumes = append(want.Volumes, v)
	}
	var reply wirepb.AdminReply
	_, err := c.conn().CallLeaderWithin(ctx, prepareTimeout, wire.OpAdmin, &wirepb.Admin{Verb: uint32(verb), Grant: wire.GrantToPB(want), Privileged: g.Privileged}, &reply)
	return reply.Text, err
}

// ClientLimits returns the rate limits of single keys.
func (c *Client) ClientLimits(ctx context.Context) ([]ClientLimit, error) {
	_, stored, err := c.accessRules(ctx)
	limits := []ClientLimit{}
	for _, l := range stored {
		limits = append(limits, ClientLimit{l.Key, RateLimit(l.Limit)})
	}
	return limits, err
}

// SetClientLimit replaces the rate limit of a key. Its clients follow within a second.
func (c *Client) SetClientLimit(ctx context.Context, l ClientLimit) (string, error) {
	if err := c.checkLevel(ctx, "rate limits", cfs.LevelTenants); err != nil {
		return "", err
	}
	return c.execute(ctx, wire.VerbClientLimitSet, &wirepb.Admin{Text: l.Key, Limit: wire.RateLimitToPB(cfs.RateLimit(l.Limit))})
}
