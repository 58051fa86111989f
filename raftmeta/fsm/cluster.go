package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Limits of the cluster's configuration.
const (
	// MaxInlineBytes limits the inline data of all files, unless cfs.OpSetInlineLimit allows more.
	MaxInlineBytes = config.MaxInlineBytes
	MaxTokens      = config.MaxTokens  // unused tokens
	MaxRevoked     = config.MaxRevoked // revoked keys in the cluster map
)

func (t *tx) editor() config.Editor { return config.Editor{Reader: t.config(), Writer: &t.Writer} }

// configure executes an operation of package config, and updates the state that depends on it.
func (t *tx) configure(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if op.Kind == cfs.OpSetGrant {
		return policyWriter{t}.setGrant(op)
	}
	before := t.MapChanges()
	k := t.editor().Apply(op)
	switch {
	case t.MapChanges() == before:
	case op.Kind == cfs.OpSetNode:
		t.initRootTimes()
	case op.Kind == cfs.OpSetDevice:
		t.outbox.setLimits()
	case op.Kind == cfs.OpSetSettings:
		t.forgetFeatures()
	}
	return k
}

// initRootTimes sets the root's times when the first node is added. Each replica bootstraps by
// itself, before there is a time that all agree on.
func (t *tx) initRootTimes() {
	root, ok := t.inode(cfs.RootIno)
	if !ok || root.BtimeNS != 0 {
		return
	}
	root.AtimeNS, root.MtimeNS, root.BtimeNS = t.Now, t.Now, t.Now
	t.touch(root)
}

// ReadMap returns the cluster map.
func ReadMap(r Reader) (*cfs.Map, error) {
	t := inspect(r)
	return t.config().Map(), t.Err()
}

// ReadInlineLimit returns the limit on the inline data of all files.
func ReadInlineLimit(r Reader) (uint64, error) {
	t := inspect(r)
	limit := t.config().InlineLimit()
	return limit, t.Err()
}

// ReadCA returns the CA with its key, or nil if none is recorded yet.
func ReadCA(r Reader) (*cfs.CA, error) {
	t := inspect(r)
	ca, ok := txn.Load(&t.View, schema.CAKey(), schema.DecodeCA)
	if !ok {
		ca = nil
	}
	return ca, t.Err()
}

// ReadToken returns a token with its hash, or nil.
func ReadToken(r Reader, id string) (*cfs.Token, error) {
	t := inspect(r)
	k, ok := txn.Load(&t.View, schema.TokenKey(id), func(b []byte) (*cfs.Token, bool) { return schema.DecodeToken(id, b) })
	if !ok {
		k = nil
	}
	return k, t.Err()
}

// EndingToken is a reusable token that is nearly used up, or expires soon.
type EndingToken = config.EndingToken

// EndingTokens returns the tokens that new machines will soon be unable to enrol with.
func EndingTokens(r Reader, nowNS int64) ([]EndingToken, error) {
	t := inspect(r)
	return t.config().EndingTokens(nowNS), t.Err()
}

// KeyStatus describes a certificate's key.
type KeyStatus struct {
	Holder  *cfs.Enrolled // nil if no enrolment is recorded
	Revoked bool
}

// ReadKeyStatus returns the status of the key with an ID.
func ReadKeyStatus(r Reader, id string) (KeyStatus, error) {
	t := inspect(r)
	holder, revoked := t.config().KeyStatus(id)
	return KeyStatus{holder, revoked}, t.Err()
}

// DataKeys returns all data keys, oldest first.
func DataKeys(r Reader) ([]cfs.DataKey, error) {
	t := inspect(r)
	return t.config().DataKeys(), t.Err()
}

// AccessKeys returns up to limit access keys, with their secrets, in the order of their IDs. The
// first has the ID from, or the next higher one.
func AccessKeys(r Reader, from string, limit int) ([]cfs.AccessKey, error) {
	t := inspect(r)
	return t.config().AccessKeys(from, limit), t.Err()
}

// AddAccessKeyOp returns the operation that stores an access key.
func AddAccessKeyOp(k *cfs.AccessKey) cfs.Op {
	return cfs.Op{Kind: cfs.OpAddAccessKey, Name: k.ID, Value: schema.EncodeAccessKey(k)}
}

// Formed reports whether a server's heartbeat has been recorded.
func Formed(nodes []cfs.Node) bool { return config.Formed(nodes) }
