package client

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/perm"
)

// FetchACLs makes lookups and listings bring the ACLs along with the attributes from now on. It is
// for a front end that needs the ACL of most files that it sees.
func (c *Client) FetchACLs() { c.fetchACLs.Store(true) }

// wantsACLs reports whether a query should ask for ACLs.
func (c *Client) wantsACLs(q *cfs.Query) bool {
	switch q.Kind {
	case cfs.QueryLookup, cfs.QueryGetAttr, cfs.QueryReadDir:
		return c.fetchACLs.Load()
	case cfs.QueryGetXattr:
		return c.fetchACLs.Load() && isACL(q.Name)
	}
	return false
}

func isACL(name string) bool { return name == cfs.XattrACLAccess || name == cfs.XattrACLDefault }

// cacheACLs moves the ACLs of an answer to the cache.
func (c *Client) cacheACLs(a *cfs.Answer, g metacache.Grant) {
	c.cache.PutACLs(a.Attr.Ino, a.ACLs, g)
	for i := range a.Entries {
		e := &a.Entries[i]
		// The leader removes the attributes of the entries that it does not lease.
		if e.Attr != nil {
			c.cache.PutACLs(e.Ino, e.ACLs, g)
		}
		e.ACLs = cfs.ACLs{} // A cached page must not keep them in memory.
	}
}

// leasedACL returns the value of an ACL attribute, which is nil if the inode has none. It returns
// false if that is not cached.
func (v *localView) leasedACL(i cfs.Ino, name string) (value []byte, ok bool) {
	// The ACL must be older than the mode, or it could be mixed with the mode of its predecessor.
	before := metacache.Grant{Clock: v.cache.Clock(), LeaseGen: v.leases.State().LeaseGen}
	a, ok := v.attr(i)
	if !ok {
		return nil, false
	}
	acls, ok := v.aclsSince(i, before)
	if !ok {
		return nil, false
	}
	return acls.value(name, a.Mode), true
}

// aclsSince returns the ACLs of an inode if a lease proves that they have not changed since g.
func (v *localView) aclsSince(i cfs.Ino, g metacache.Grant) (*inheritedACLs, bool) {
	st := v.leases.State()
	encoded, ok := v.cache.ACLs(i, g)
	if !ok || st.LeaseGen != g.LeaseGen || v.leases.Now() >= st.ReadUntil {
		return nil, false
	}
	if encoded.Access == "" && encoded.Default == "" {
		return noACLs(), true
	}
	access, accessOK := parseOptionalACL(encoded.Access)
	inherited, defaultOK := parseOptionalACL(encoded.Default)
	// An ACL that does not parse counts as a miss, so that the caller gets the stored bytes.
	return &inheritedACLs{access: access, inherited: inherited}, accessOK && defaultOK
}

func parseOptionalACL(value string) (perm.ACL, bool) {
	if value == "" {
		return nil, true
	}
	acl, kind := perm.ParseACL([]byte(value))
	return acl, kind == cfs.KindOK
}

// deriveACLs caches the ACLs that a new inode has inherited, so that a create needs no query for
// them. g is the grant from before the command.
func (v *localView) deriveACLs(dir cfs.Ino, created cfs.Attr, g metacache.Grant) {
	parent, ok := v.aclsSince(dir, g)
	if !ok {
		return
	}
	// If the reply has brought no lease, another client may have changed the inode already.
	if now, ok := v.attr(created.Ino); !ok || now.Gen != created.Gen {
		return
	}
	acls := noACLs()
	if created.Mode&cfs.ModeType != cfs.ModeSymlink {
		acls = inherit(&created, parent.inherited, 0) // The mode already reflects the umask.
	}
	v.cache.PutACLs(created.Ino, cfs.ACLs{
		Known:   true,
		Access:  string(acls.value(cfs.XattrACLAccess, created.Mode)),
		Default: string(acls.value(cfs.XattrACLDefault, created.Mode)),
	}, g)
}
