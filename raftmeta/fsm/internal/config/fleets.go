package config

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A fleet token is a reusable one that lasts longer than a day. Machines join with it unattended,
// so an administrator must learn of its end in advance.
const (
	minFleetLifetime = int64(24 * time.Hour)
	// A fleet token ends once a tenth of its uses or of its lifetime is left, but no earlier than
	// maxFleetNotice before it expires.
	maxFleetNotice = int64(14 * 24 * time.Hour)
	// formerFleetUses is assumed for a token from below cfs.LevelPolicies.
	formerFleetUses = 100
)

// EndingToken is a fleet token that is nearly or fully used up, or near or past its expiry.
type EndingToken struct {
	cfs.Token
	UsesLeft uint32
}

func (r Reader) fleets() (all []*schema.Fleet) {
	prefix := schema.FleetKey("")
	r.Scan(prefix, schema.After(prefix), func(key, v []byte) bool {
		f, ok := schema.DecodeFleet(string(key[len(prefix):]), v)
		if all = append(all, f); !ok {
			r.Corrupt(key)
		}
		return ok
	})
	return all
}

// addFleet records a new token if it is a fleet token. It drops the ended ones that this replaces,
// and those of removed grants.
func (ed Editor) addFleet(k *cfs.Token) {
	if k.ExtraUses == 0 || k.ExpiresNS-ed.Now <= minFleetLifetime || ed.Level() < cfs.LevelPolicies {
		return
	}
	for _, f := range ed.fleets() {
		_, unspent := ed.Get(schema.TokenKey(f.ID))
		if !unspent && (f.Role == k.Role && f.Grant == k.Grant || f.Grant != 0 && ed.Grant(f.Grant) == nil) {
			ed.Delete(schema.FleetKey(f.ID))
		}
	}
	ed.Put(schema.FleetKey(k.ID), schema.EncodeFleet(&schema.Fleet{Token: *k, CreatedNS: ed.Now}))
}

// EndingTokens returns the fleet tokens that are ending, unless another gives the same access.
func (r Reader) EndingTokens(nowNS int64) (ending []EndingToken) {
	type access struct {
		role  cfs.Role
		grant cfs.GrantID
	}
	fleets, left, lasting := r.fleets(), map[string]uint32{}, map[access]bool{}
	recorded := map[string]bool{}
	for _, f := range fleets {
		recorded[f.ID] = true
	}
	r.tokens(func(_ []byte, k *cfs.Token) {
		if left[k.ID] = k.ExtraUses + 1; !recorded[k.ID] && k.ExtraUses > 0 && k.ExpiresNS-nowNS > minFleetLifetime {
			k.ExtraUses = formerFleetUses - 1
			fleets = append(fleets, &schema.Fleet{Token: *k})
		}
	})
	for _, f := range fleets {
		switch notice := min(maxFleetNotice, (f.ExpiresNS-f.CreatedNS)/10); {
		case f.Grant != 0 && r.Grant(f.Grant) == nil:
		case left[f.ID] <= max(1, (f.ExtraUses+1)/10) || f.ExpiresNS-nowNS <= notice:
			ending = append(ending, EndingToken{f.Token, left[f.ID]})
		default:
			lasting[access{f.Role, f.Grant}] = true
		}
	}
	return slices.DeleteFunc(ending, func(k EndingToken) bool { return lasting[access{k.Role, k.Grant}] })
}
