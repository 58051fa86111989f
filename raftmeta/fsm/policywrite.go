package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// keptPolicyChanges is how many changes a reader can lag before it must list all policies again.
const keptPolicyChanges = 4096

// policyWriter keeps the versions of quotas and grants and the list of their changes, and stores
// the results of merges. It has no rules for conflicts.
type policyWriter struct{ *tx }

func (pw policyWriter) reader() *Policies { return &Policies{vw: &pw.view} }

// list adds a change to the list of a paired site.
func (pw policyWriter) list(change repl.Policy) {
	if !pw.features().listsPolicies {
		return
	}
	n := pw.AddCounter(schema.PolicyChanges, 1)
	if pw.PutMessage(schema.PolicyChangeKey(n), &change); n > keptPolicyChanges {
		pw.Delete(schema.PolicyChangeKey(n - keptPolicyChanges))
	}
}

func (pw policyWriter) setVersion(k repl.PolicyKey, version, since repl.Vector) {
	ps := pw.reader()
	key := ps.versionKey(k)
	row := ps.version(key)
	row.Pairing, row.Epoch, row.Version, row.Since = pw.Counter(schema.Pairing), pw.features().policyEpoch, version, since
	pw.PutMessage(key, &row)
}

// write records a change that this site has made. since is the version of an earlier removal, or
// zero; ends is set if the change is itself a removal.
func (pw policyWriter) write(k repl.PolicyKey, since repl.Vector, ends bool) {
	if pw.list(repl.Policy{PolicyKey: k}); !pw.features().policyEpoch.Shared() {
		return
	}
	ps := pw.reader()
	row := ps.version(ps.versionKey(k))
	if row.Since = repl.Join(row.Since, since); k.Kind != 0 {
		row.Version = repl.Join(row.Version, ps.Get(repl.PolicyKey{Dir: k.Dir}).Since)
	}
	var now cfs.Version
	pw.versions.advance(&now)
	row.Version = repl.Join(row.Version, row.Since)
	if row.Version[now.Site] = max(now.Time, row.Version[now.Site]+1); ends {
		row.Since = row.Version
	}
	// An entry in the outbox makes the peer look, and counts as an unsent change until it has.
	if pw.setVersion(k, row.Version, row.Since); pw.outbox.recording() {
		pw.outbox.delta(cfs.RootIno)
	}
}

// changedQuota follows an administrator's change to the quota of a volume or of an owner in it.
func (pw policyWriter) changedQuota(k repl.PolicyKey) {
	pw.write(k, repl.Vector{}, false)
	pw.reaffirm(k.Dir)
}

// reaffirm rewrites the register that makes a directory a volume. A removal of the volume that has
// not seen this change then conflicts with it.
func (pw policyWriter) reaffirm(dir cfs.Ino) {
	if dir == cfs.RootIno || !pw.features().policyEpoch.Shared() {
		return
	}
	if n, ok := pw.inode(dir); ok && n.IsVolumeRoot {
		pw.versions.changedXattr(n, repl.VolumeXattr)
		pw.putInode(n)
	}
}

// createdVolume follows the creation of a volume. removal is the last version of its register
// before that. The policies that the remover had seen are void.
func (pw policyWriter) createdVolume(dir cfs.Ino, removal cfs.Version) {
	if k := (repl.PolicyKey{Dir: dir}); pw.merging {
		pw.list(repl.Policy{PolicyKey: k})
	} else {
		pw.write(k, removal.Seen, false)
	}
}

// retiredVolume follows the removal of a volume. ownerTable deletes the versions of its owners.
func (pw policyWriter) retiredVolume(v *schema.Volume) {
	if pw.list(repl.Policy{PolicyKey: repl.PolicyKey{Dir: v.Root}, Removed: true}); pw.Level() >= cfs.LevelSharedPolicies {
		pw.Delete(schema.QuotaVersionKey(v.ID, 0))
	}
}

// setGrant executes cfs.OpSetGrant.
func (pw policyWriter) setGrant(op *cfs.Op) cfs.Kind {
	id, next := cfs.GrantID(op.Index), (*cfs.Grant)(nil)
	if g, ok := schema.DecodeGrant(op.Value); ok {
		id, next = g.ID, g
	}
	old := pw.config().Grant(id)
	if k := pw.editor().Apply(op); k != cfs.KindOK || !pw.features().listsPolicies {
		return k
	}
	key, merged := repl.PolicyKey{Grant: cmp.Or(next, old).Name}, op.Flags&cfs.GrantMerged != 0
	if merged {
		pw.list(repl.Policy{PolicyKey: key})
	} else {
		pw.write(key, repl.Vector{}, next == nil)
		pw.recordLosses(key.Grant, old, next)
	}
	for _, v := range cmp.Or(next, &cfs.Grant{}).Volumes {
		switch n, exists := pw.inode(v.Root); {
		case !exists || v.Root == cfs.RootIno || v.Mode == cfs.GrantNone || old != nil && slices.Contains(old.Volumes, v):
		case merged: // It may have other ancestors here than where it was granted.
			if parent, ok := pw.inode(n.Parent); ok {
				pw.movedAncestor(n, parent)
			}
		case v.Mode != cfs.GrantClosing:
			pw.reaffirm(v.Root)
		}
	}
	return cfs.KindOK
}

// recordLosses follows the write of a grant. The peer may read only a later value, and must still
// learn that the grant had lost access before. old or next may be nil.
func (pw policyWriter) recordLosses(name string, old, next *cfs.Grant) {
	if !pw.features().policyEpoch.Shared() {
		return
	}
	key := schema.GrantVersionKey(name)
	row := pw.reader().version(key)
	was, now := grantPolicy(cmp.Or(old, &cfs.Grant{})), grantPolicy(cmp.Or(next, &cfs.Grant{}))
	row.Regained = slices.DeleteFunc(row.Regained, func(r repl.Regain) bool {
		return was.Mode(r.Root) == cfs.GrantNone || now.Mode(r.Root) == cfs.GrantNone
	})
	for _, g := range now.Paths {
		if was.Mode(g.Root) == cfs.GrantNone && row.Lost != (repl.Vector{}) {
			row.Regained = append(row.Regained, repl.Regain{Root: g.Root, After: row.Lost})
		}
	}
	if slices.ContainsFunc(was.Paths, func(g repl.GrantPath) bool { return now.Mode(g.Root) == cfs.GrantNone }) {
		row.Lost = row.Version
	}
	pw.PutMessage(key, &row)
}

// doubt records that this site's versions may no longer show what its writes are based on.
func (pw policyWriter) doubt(outdated bool) {
	if !pw.features().listsPolicies {
		return
	}
	if pw.SetCounter(schema.PolicyDoubt, max(pw.Index, pw.Counter(schema.Applied))); outdated {
		pw.SetCounter(schema.PolicyOutdated, 1)
	}
}

func (pw policyWriter) endDoubt() {
	if pw.Counter(schema.PolicyDoubt) != 0 {
		pw.Delete(schema.CounterKey(schema.PolicyDoubt))
		pw.Delete(schema.CounterKey(schema.PolicyOutdated))
	}
}

// switchTo stores another epoch.
func (pw policyWriter) switchTo(epoch repl.PolicyEpoch) {
	if pw.SetCounter(schema.PolicyEpoch, uint64(epoch)); pw.Counter(schema.PolicyDoubt) != 0 {
		pw.doubt(true)
	}
}

// update executes cfs.OpMergePolicy.
func (pw policyWriter) update(op *cfs.Op) cfs.Kind {
	var u repl.PolicyUpdate
	switch epoch := pw.features().policyEpoch; {
	case repl.Decode(op.Value, &u) != nil || len(u.Was) != len(u.Now) || len(u.Now) > repl.MaxPolicyBatch:
		return cfs.Invalid
	case !epoch.Shared() && len(u.Now) > 0 || u.Epoch != epoch || u.Pairing != pw.Counter(schema.Pairing):
		return cfs.NoLease
	}
	ps := pw.reader()
	for i := range u.Now {
		now := &u.Now[i]
		if !now.Valid() || now.Dir != 0 && (now.Dir != op.Ino || now.Removed) || (now.Scratch || now.Inherits) && now.Dir == cfs.RootIno {
			return cfs.Invalid
		}
		was := ps.Get(now.PolicyKey)
		if !was.Same(&u.Was[i]) || now.Dir == 0 && !was.SameValue(now) || was.Removed != now.Removed {
			return cfs.Conflict
		}
		if now.Kind != 0 || !was.SameValue(now) {
			pw.setLimits(now)
		}
		pw.setVersion(now.PolicyKey, now.Version, now.Since)
		pw.list(repl.Policy{PolicyKey: now.PolicyKey})
	}
	if u.Doubt == pw.Counter(schema.PolicyDoubt) {
		pw.endDoubt()
	}
	return cfs.KindOK
}

// setLimits gives a volume or an owner in it the value of a policy.
func (pw policyWriter) setLimits(p *repl.Policy) {
	n, _ := pw.inode(p.Dir)
	if p.Kind != 0 {
		pw.owners.setQuota(ops.SetOwnerQuota{Root: p.Dir, OwnerKind: p.Kind, OwnerID: uint64(p.ID), Quota: p.Quota})
		return
	}
	pw.setInherits(n.Volume, p.Inherits)
	v := pw.volume(n.Volume)
	if p.Scratch != n.Scratch {
		pw.setScratch(n, &v, p.Scratch)
	}
	pw.setQuota(&v, p.Quota)
	pw.putVolume(&v)
	pw.ChangeMap()
}

// setInherits changes whether the user and group quotas above a volume count its files, and those
// of the volumes that inherit from it.
func (pw policyWriter) setInherits(id cfs.VolumeID, inherits bool) {
	v := pw.volume(id)
	if len(v.ChargedTo) > 0 == inherits {
		return
	}
	var above, affected []cfs.VolumeID
	if inherits {
		parent := pw.volume(v.Parent)
		above, parent.HasHeirs = pw.accounts(parent.ID), true
		pw.putVolume(&parent)
	}
	var changed []schema.Volume
	txn.List(&pw.View, schema.PrefixVolume, schema.DecodeVolume, func(heir schema.Volume) {
		kept := slices.Index(heir.ChargedTo, id) + 1
		if kept == 0 && heir.ID != id {
			return
		}
		affected, heir.ChargedTo = slices.Concat(affected, heir.ChargedTo[kept:]), heir.ChargedTo[:kept]
		for _, account := range above {
			// A merge of two sites can nest volumes the other way around.
			if account != heir.ID && !slices.Contains(heir.ChargedTo, account) {
				heir.ChargedTo = append(heir.ChargedTo, account)
			}
		}
		changed = append(changed, heir)
	})
	for i := range changed {
		pw.putVolume(&changed[i])
	}
	for _, account := range slices.Concat(affected, above) {
		pw.owners.recount(account)
	}
}

// inherit lowers the quotas of a volume to those of one that is being merged into it.
func (pw policyWriter) inherit(dir cfs.Ino, quotas []repl.Policy) {
	ps := pw.reader()
	for _, from := range quotas {
		from.Dir = dir
		p := ps.Get(from.PolicyKey)
		if !p.Unset() {
			from.Quota = repl.LowerQuota(p.Quota, from.Quota, ps.Default(p.PolicyKey))
		}
		if !p.Removed && p.Quota != from.Quota {
			p.Quota = from.Quota
			pw.setLimits(&p)
			pw.write(p.PolicyKey, repl.Vector{}, false)
		}
	}
}
