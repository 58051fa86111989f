package fsm

import (
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// grantsPerAnswer keeps a listing of the largest grants within a message.
const grantsPerAnswer = 64

// SetGrantOp returns the operation that stores a grant.
func SetGrantOp(g *cfs.Grant) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetGrant, Value: schema.EncodeGrant(g)}
}

// SetClientLimitOp returns the operation that stores the rate limit of a key.
func SetClientLimitOp(l cfs.ClientLimit) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetClientLimit, Name: l.Key, Value: schema.EncodeLimit(l.Limit)}
}

// AccessRules are all grants and rate limits.
type AccessRules struct {
	Version uint64 // see cfs.AccessSummary
	Grants  []cfs.Grant
	Clients []cfs.ClientLimit
}

// ReadAccessRules returns the grants and rate limits.
func ReadAccessRules(r Reader) (AccessRules, error) {
	t := inspect(r)
	return AccessRules{t.Counter(schema.AccessVersion), t.config().Grants(0, cfs.MaxGrants), t.config().ClientLimits()}, t.Err()
}

func (qr *querier) listGrants(q *cfs.Query, a *cfs.Answer) {
	a.Grants = qr.config().Grants(cfs.GrantID(q.Off), grantsPerAnswer)
	if a.More = len(a.Grants) == grantsPerAnswer; q.Off == 0 {
		a.ClientLimits = qr.config().ClientLimits()
	}
}

// LinkOutside returns the path of a file's name that is not within a directory, or "" if it has
// none.
func LinkOutside(r Reader, file, dir cfs.Ino) (path string, _ error) {
	t := inspect(r)
	n, ok := t.inode(file)
	if !ok {
		return "", t.Err()
	}
	tree := &inodeScan{t: t, newest: schema.Forever, root: dir, inside: map[cfs.Ino]bool{}}
	for l := range t.linksOf(n) {
		if !tree.contains(l.Dir) {
			return strings.TrimSuffix(t.path(l.Dir), "/") + "/" + l.Name, t.Err()
		}
	}
	return "", t.Err()
}
