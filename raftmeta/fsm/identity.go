package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

const (
	// MaxTokens bounds the tokens that have not been used.
	MaxTokens = 1024
	// MaxRevoked bounds the keys that are refused: every node has their ids in its map.
	MaxRevoked = 1024
	// revokedFor is how long a key is refused, which is longer than any certificate lives: none is renewed meanwhile.
	revokedFor = 100 * 24 * time.Hour
	// maxEnrolled bounds the keys that are known to have been enrolled; beyond it the oldest is forgotten.
	maxEnrolled = 16 << 10
	// fingerprintBytes is how much of a certificate's hash people are shown.
	fingerprintBytes = 16
)

// setCA records the authority, or that there is none, once. The same again is no error. Each founder may come with it, for
// whom it signed before.
func (t *tx) setCA(c *cfs.CA, founder cfs.Enrolled) cfs.Kind {
	named := founder != cfs.Enrolled{}
	if founder.AtNS = t.now; !schema.ValidCA(c) || named && (c.Off || founder.Role != cfs.RoleStorage || !schema.ValidEnrolled(&founder)) {
		return cfs.Invalid
	}
	if old, ok := t.get(schema.CAKey()); ok && !bytes.Equal(old, schema.EncodeCA(c)) {
		return cfs.Conflict
	} else if !ok {
		t.set(schema.CAKey(), schema.EncodeCA(c))
		t.changeMap()
	}
	if named {
		t.enrol(&founder)
	}
	return cfs.KindOK
}

// addToken records a token; those that have expired make room for it.
func (t *tx) addToken(k *cfs.Token) cfs.Kind {
	if !schema.ValidToken(k) || t.level() < k.Role.MinLevel() {
		return cfs.Invalid
	}
	if ca, ok := load(t, schema.CAKey(), schema.DecodeCA); !ok || ca.Off {
		return cfs.Unsupported
	}
	if _, ok := t.get(schema.TokenKey(k.ID)); ok {
		return cfs.Exists
	}
	n := 0
	var expired [][]byte
	t.tokens(func(key []byte, old *cfs.Token) {
		if n++; old.ExpiresNS <= t.now {
			expired = append(expired, bytes.Clone(key))
		}
	})
	if n-len(expired) >= MaxTokens {
		return cfs.Overloaded
	}
	for _, key := range expired {
		t.del(key)
	}
	t.set(schema.TokenKey(k.ID), schema.EncodeToken(k))
	return cfs.KindOK
}

// useToken takes a token away, for him who knows its secret and enrols or, with a nil hash, for an administrator.
func (t *tx) useToken(k *cfs.Token, who cfs.Enrolled) cfs.Kind {
	old, ok := load(t, schema.TokenKey(k.ID), func(b []byte) (*cfs.Token, bool) { return schema.DecodeToken(k.ID, b) })
	switch {
	case !ok && len(k.Hash) == 0:
		return cfs.NotFound
	case !ok:
		return cfs.Denied
	case len(k.Hash) > 0 && (!bytes.Equal(old.Hash, k.Hash) || old.ExpiresNS <= t.now):
		return cfs.Denied
	}
	if len(k.Hash) > 0 {
		if who.Role, who.AtNS = old.Role, t.now; !schema.ValidEnrolled(&who) {
			return cfs.Invalid
		}
		if kind := t.replaceKeys(&who); kind != cfs.KindOK {
			return kind
		}
		t.enrol(&who)
	}
	t.del(schema.TokenKey(k.ID))
	return cfs.KindOK
}

// replaceKeys revokes what a server's number was enrolled with before, but for who's key: whoever holds such a key, in a
// directory that was lost or because two joined at a time, is not that server any more.
func (t *tx) replaceKeys(who *cfs.Enrolled) cfs.Kind {
	if who.Node == 0 {
		return cfs.KindOK
	}
	var older []string
	t.enrolled("", func(k *cfs.Enrolled) bool {
		if k.Node == who.Node && k.Key != who.Key {
			older = append(older, k.Key)
		}
		return true
	})
	for _, key := range older {
		if kind := t.revoke(key); kind != cfs.KindOK {
			return kind
		}
	}
	return cfs.KindOK
}

// enrol records a key. A server's number is in the map from then on, and what its certificate allows with it. Where there are
// too many the oldest goes, but for the servers': who has one's key is known as long as the number counts (replaceKeys).
func (t *tx) enrol(who *cfs.Enrolled) {
	n := 0
	var oldest *cfs.Enrolled
	t.enrolled("", func(k *cfs.Enrolled) bool {
		if n++; oldest == nil || k.Node == 0 && oldest.Node != 0 || k.Node == 0 == (oldest.Node == 0) && k.AtNS < oldest.AtNS {
			oldest = k
		}
		return true
	})
	if _, again := t.get(schema.EnrolledKey(who.Key)); !again && n >= maxEnrolled {
		t.del(schema.EnrolledKey(oldest.Key))
	}
	t.set(schema.EnrolledKey(who.Key), schema.EncodeEnrolled(who))
	if who.Node == 0 {
		return
	}
	if _, ok := t.get(schema.NodeKey(who.Node)); !ok {
		t.set(schema.NodeKey(who.Node), schema.EncodeNode(&cfs.Node{ID: who.Node, State: cfs.StateDown}))
		t.changeMap()
	}
}

// revoke refuses a key from now on; those whose last certificates have expired since they were make room for it.
func (t *tx) revoke(id string) cfs.Kind {
	if !cfs.ValidKey(id) {
		return cfs.Invalid
	}
	if _, ok := t.get(schema.RevokedKey(id)); ok {
		return cfs.KindOK
	}
	n := 0
	var old [][]byte
	t.revoked(func(key []byte, atNS int64) {
		if n++; atNS+int64(revokedFor) < t.now {
			old = append(old, bytes.Clone(key))
		}
	})
	if n-len(old) >= MaxRevoked {
		return cfs.Overloaded
	}
	for _, key := range old {
		t.del(key)
	}
	t.set(schema.RevokedKey(id), schema.EncodeRevoked(t.now))
	t.changeMap()
	return cfs.KindOK
}

// tokens goes through the tokens in the order of their ids.
func (t *tx) tokens(each func(key []byte, k *cfs.Token)) {
	prefix := schema.TokenKey("")
	t.scan(prefix, schema.After(prefix), func(key, v []byte) bool {
		k, ok := schema.DecodeToken(string(key[len(prefix):]), v)
		if !ok {
			t.corrupt(key)
			return false
		}
		each(key, k)
		return true
	})
}

// enrolled goes through the keys that were enrolled in the order of their ids, after one, until each is false.
func (t *tx) enrolled(after string, each func(k *cfs.Enrolled) bool) {
	t.scan(append(schema.EnrolledKey(after), 0), []byte{schema.PrefixIdentity, schema.IdentityEnrolled + 1}, func(key, v []byte) bool {
		k, ok := schema.DecodeEnrolled(string(key[2:]), v)
		if !ok {
			t.corrupt(key)
			return false
		}
		return each(k)
	})
}

// revoked goes through the revoked keys in the order of their ids.
func (t *tx) revoked(each func(key []byte, atNS int64)) {
	prefix := schema.RevokedKey("")
	t.scan(prefix, schema.After(prefix), func(key, v []byte) bool {
		at, ok := schema.DecodeRevoked(v)
		if !ok {
			t.corrupt(key)
			return false
		}
		each(key, at)
		return true
	})
}

// identity fills in what the map says of it.
func (t *tx) identity(m *cfs.Map) {
	if ca, ok := load(t, schema.CAKey(), schema.DecodeCA); ok {
		m.TLSOff = ca.Off
		if !ca.Off {
			sum := sha256.Sum256(ca.Cert)
			m.CA = hex.EncodeToString(sum[:fingerprintBytes])
		}
	}
	t.revoked(func(key []byte, _ int64) { m.Revoked = append(m.Revoked, string(key[2:])) })
}

// listTokens lists the tokens without their hashes.
func (t *tx) listTokens(a *cfs.Answer) {
	t.tokens(func(_ []byte, k *cfs.Token) {
		a.Tokens = append(a.Tokens, cfs.Token{ID: k.ID, Role: k.Role, ExpiresNS: k.ExpiresNS})
	})
}

// listEnrolled lists the keys that were enrolled.
func (t *tx) listEnrolled(q *cfs.Query, a *cfs.Answer) {
	limit := listLimit(q.Limit)
	t.enrolled(q.Name, func(k *cfs.Enrolled) bool {
		if len(a.Enrolled) == limit {
			a.More = true
			return false
		}
		a.Enrolled = append(a.Enrolled, *k)
		return true
	})
}

// ReadCA is the authority with its key; nil until it is recorded.
func ReadCA(r Reader) (*cfs.CA, error) {
	t := &tx{kv: r}
	ca, ok := load(t, schema.CAKey(), schema.DecodeCA)
	if !ok {
		ca = nil
	}
	return ca, t.err
}

// ReadToken is a token with its hash; nil for none.
func ReadToken(r Reader, id string) (*cfs.Token, error) {
	t := &tx{kv: r}
	k, ok := load(t, schema.TokenKey(id), func(b []byte) (*cfs.Token, bool) { return schema.DecodeToken(id, b) })
	if !ok {
		k = nil
	}
	return k, t.err
}

// identity checks the CA, tokens and keys.
func (c *checker) identity() {
	var count [256]int
	c.each(schema.PrefixIdentity, func(k, v []byte) {
		if len(k) > 2 {
			count[k[1]]++
		}
		if !schema.Valid(k, v) {
			c.bad("invalid identity record %x", k)
		}
	})
	tokens, revoked, enrolled := count[schema.IdentityToken], count[schema.IdentityRevoked], count[schema.IdentityEnrolled]
	if tokens > MaxTokens || revoked > MaxRevoked || enrolled > maxEnrolled {
		c.bad("%d tokens, %d revoked keys and %d enrolled keys; the limits are %d, %d and %d", tokens, revoked, enrolled, MaxTokens, MaxRevoked, maxEnrolled)
	}
}
