package config

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

const (
	// MaxTokens bounds the tokens that have not been used.
	MaxTokens = 1024
	// MaxRevoked bounds the revoked keys in the cluster map. From cfs.LevelMaintenance on, further
	// keys are unlisted, except for those of servers, which clients must know.
	MaxRevoked = 1024
	// RevokedFor is how long a revocation is kept. It exceeds the lifetime of a certificate.
	RevokedFor = 100 * 24 * time.Hour
	// MaxEnrolled bounds the recorded keys.
	MaxEnrolled = 16 << 10
	// FingerprintBytes is the length of a displayed certificate hash.
	FingerprintBytes = 16
)

// setCA records the CA, or that there is none. Repeating it is allowed, and each founder does so to
// enrol its key.
func (ed Editor) setCA(c *cfs.CA, founder cfs.Enrolled) cfs.Kind {
	named := founder != cfs.Enrolled{}
	if founder.AtNS = ed.Now; !schema.ValidCA(c) || named && (c.Off || founder.Role != cfs.RoleStorage || !schema.ValidEnrolled(&founder)) {
		return cfs.Invalid
	}
	if old, ok := ed.Get(schema.CAKey()); ok && !bytes.Equal(old, schema.EncodeCA(c)) {
		return cfs.Conflict
	} else if !ok {
		ed.Put(schema.CAKey(), schema.EncodeCA(c))
		ed.ChangeMap()
	}
	if named {
		ed.enrol(&founder)
	}
	return cfs.KindOK
}

// addToken records a token, and deletes the expired ones.
func (ed Editor) addToken(k *cfs.Token) cfs.Kind {
	if !schema.ValidToken(k) || ed.Level() < k.Role.MinLevel() {
		return cfs.Invalid
	}
	if ca, ok := txn.Load(ed.View, schema.CAKey(), schema.DecodeCA); !ok || ca.Off {
		return cfs.Unsupported
	}
	if _, ok := ed.Get(schema.TokenKey(k.ID)); ok {
		return cfs.Exists
	}
	if k.Grant != 0 && (k.Role != cfs.RoleClient || ed.Grant(k.Grant) == nil) {
		return cfs.NotFound
	}
	if _, revoked := ed.KeyStatus(k.Creator); revoked { // The request has raced with the revocation.
		return cfs.Denied
	}
	n := 0
	var expired [][]byte
	ed.tokens(func(key []byte, old *cfs.Token) {
		if n++; old.ExpiresNS <= ed.Now {
			expired = append(expired, bytes.Clone(key))
		}
	})
	if n-len(expired) >= MaxTokens {
		return cfs.Overloaded
	}
	for _, key := range expired {
		ed.Delete(key)
	}
	ed.Put(schema.TokenKey(k.ID), schema.EncodeToken(k))
	ed.addFleet(k)
	return cfs.KindOK
}

// useToken consumes a token and enrols a key. Without a hash, it only deletes the token.
func (ed Editor) useToken(k *cfs.Token, holder cfs.Enrolled) cfs.Kind {
	old, ok := txn.Load(ed.View, schema.TokenKey(k.ID), func(b []byte) (*cfs.Token, bool) { return schema.DecodeToken(k.ID, b) })
	_, isFleet := ed.Get(schema.FleetKey(k.ID))
	switch {
	case isFleet && len(k.Hash) == 0:
		ed.Delete(schema.FleetKey(k.ID))
	case !ok && len(k.Hash) == 0:
		return cfs.NotFound
	case !ok:
		return cfs.Denied
	case len(k.Hash) > 0 && (!bytes.Equal(old.Hash, k.Hash) || old.ExpiresNS <= ed.Now):
		return cfs.Denied
	}
	if len(k.Hash) > 0 {
		if holder.Role, holder.Grant, holder.AtNS = old.Role, old.Grant, ed.Now; !schema.ValidEnrolled(&holder) {
			return cfs.Invalid
		}
		if ed.Level() >= cfs.LevelPolicies {
			holder.Token, holder.Service = k.ID, old.Service
		}
		holder.Creator = ed.creatorOf(holder.Key, old.Creator)
		if kind := ed.replaceKeys(&holder); kind != cfs.KindOK {
			return kind
		}
		ed.enrol(&holder)
		if old.ExtraUses > 0 {
			old.ExtraUses--
			ed.Put(schema.TokenKey(k.ID), schema.EncodeToken(old))
			return cfs.KindOK
		}
	}
	ed.Delete(schema.TokenKey(k.ID))
	return cfs.KindOK
}

// replaceKeys revokes all other keys of a node. They belong to a lost data directory, or to a
// server that joined concurrently under the same ID.
func (ed Editor) replaceKeys(holder *cfs.Enrolled) cfs.Kind {
	if holder.Node == 0 {
		return cfs.KindOK
	}
	var older []string
	ed.enrolled("", func(k *cfs.Enrolled) bool {
		if k.Node == holder.Node && k.Key != holder.Key {
			older = append(older, k.Key)
		}
		return true
	})
	for _, key := range older {
		if kind := ed.revoke(key); kind != cfs.KindOK {
			return kind
		}
	}
	return cfs.KindOK
}

// enrol records a key, and adds its node to the map. At the limit it evicts the oldest key,
// preferring those that isNeeded rejects.
func (ed Editor) enrol(holder *cfs.Enrolled) {
	n := 0
	var oldest *cfs.Enrolled
	ed.enrolled("", func(k *cfs.Enrolled) bool {
		n++
		if oldest == nil || !isNeeded(k) && isNeeded(oldest) || isNeeded(k) == isNeeded(oldest) && k.AtNS < oldest.AtNS {
			oldest = k
		}
		return true
	})
	if _, again := ed.Get(schema.EnrolledKey(holder.Key)); !again && n >= MaxEnrolled {
		ed.Delete(schema.EnrolledKey(oldest.Key))
	}
	ed.Put(schema.EnrolledKey(holder.Key), schema.EncodeEnrolled(holder))
	if holder.Node == 0 {
		return
	}
	if _, ok := ed.Get(schema.NodeKey(holder.Node)); !ok {
		ed.Put(schema.NodeKey(holder.Node), schema.EncodeNode(&cfs.Node{ID: holder.Node, State: cfs.StateDown}))
		ed.ChangeMap()
	}
}

// isNeeded reports whether the cluster reads an enrolment again: replaceKeys needs those of
// servers, a gateway's says which service it may take, and an administrator's links the keys that
// came from it to its own creator.
func isNeeded(k *cfs.Enrolled) bool {
	links := k.Role == cfs.RoleAdmin && k.Creator != ""
	return k.Node != 0 || k.Service != "" || links
}

// tokens calls each for the tokens by ID.
func (r Reader) tokens(each func(key []byte, k *cfs.Token)) {
	prefix := schema.TokenKey("")
	r.Scan(prefix, schema.After(prefix), func(key, v []byte) bool {
		k, ok := schema.DecodeToken(string(key[len(prefix):]), v)
		if !ok {
			r.Corrupt(key)
			return false
		}
		each(key, k)
		return true
	})
}

// enrolled calls each for the enrolled keys after an ID, until it returns false.
func (r Reader) enrolled(after string, each func(k *cfs.Enrolled) bool) {
	r.Scan(append(schema.EnrolledKey(after), 0), []byte{schema.PrefixIdentity, schema.IdentityEnrolled + 1}, func(key, v []byte) bool {
		k, ok := schema.DecodeEnrolled(string(key[2:]), v)
		if !ok {
			r.Corrupt(key)
			return false
		}
		return each(k)
	})
}

// addIdentity adds the CA's fingerprint and the revoked keys to a map.
func (r Reader) addIdentity(m *cfs.Map) {
	if ca, ok := txn.Load(r.View, schema.CAKey(), schema.DecodeCA); ok {
		m.TLSOff = ca.Off
		if !ca.Off {
			sum := sha256.Sum256(ca.Cert)
			m.CA = hex.EncodeToString(sum[:FingerprintBytes])
		}
	}
	r.revoked(func(key []byte, _ int64) { m.Revoked = append(m.Revoked, string(key[2:])) })
	m.Access = cfs.AccessSummary{Version: r.Counter(schema.AccessVersion), Revoked: r.Counter(schema.Unlisted)}
}

// ListTokens lists the tokens without their hashes.
func (r Reader) ListTokens(a *cfs.Answer) {
	r.tokens(func(_ []byte, k *cfs.Token) {
		k.Hash = nil
		a.Tokens = append(a.Tokens, *k)
	})
}

// ListEnrolled lists the keys that were enrolled.
func (r Reader) ListEnrolled(after string, limit int, a *cfs.Answer) {
	r.enrolled(after, func(k *cfs.Enrolled) bool {
		if len(a.Enrolled) == limit {
			a.More = true
			return false
		}
		a.Enrolled = append(a.Enrolled, *k)
		return true
	})
}

// ReplaceNodeKey enrols a new key for a server whose data directory is lost, and revokes its
// earlier keys. It does nothing in a cluster without certificates.
func (ed Editor) ReplaceNodeKey(node cfs.NodeID, key string) {
	if ca, ok := txn.Load(ed.View, schema.CAKey(), schema.DecodeCA); !ok || ca.Off || key == "" {
		return
	}
	holder := &cfs.Enrolled{Key: key, Role: cfs.RoleStorage, Node: node, Name: "restored", AtNS: ed.Now}
	if !schema.ValidEnrolled(holder) || ed.replaceKeys(holder) != cfs.KindOK {
		ed.Fail(cfs.Errorf("restore", cfs.Invalid, "cannot replace the keys of node %d", node))
		return
	}
	ed.enrol(holder)
}
