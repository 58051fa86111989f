package ops

import "github.com/claudefs/claudefs/cfs"

// row has everything that is decided about an operation kind outside its handler.
type row struct {
	name  string    // in logs and metric labels
	level cfs.Level // the first that has the kind
	// laterVariants are the uses that need a higher level. It is the only optional column.
	laterVariants []laterVariant

	// Who may propose it.
	proposer   cfs.Proposer
	roles      roleSet
	leaderOnly fact // the operation has a field that only the leader may set
	alone      fact // it must be the only one in its command

	// What happens to it.
	readOnlySite  rule
	readOnlyGrant rule
	fullDisk      rule
	fencedUser    rule

	// What it does.
	recalls      cfs.Recalls
	names        NameEffect
	keepsContent fact // the bytes and the size of Op.Ino stay as they are
	replacesFile fact // it replaces the content or the name of Op.Ino
	endsOrphan   fact // its client is done with an inode that it leaves without a name
}

// laterVariant is a use of a kind that came with a later feature level.
type laterVariant struct {
	variant variant
	level   cfs.Level
}

// Verdict is what happens to an operation in some situation.
type Verdict uint8

// The verdicts.
const (
	Allow Verdict = iota + 1
	Refuse
	// Ignore lets an operation that never fails succeed without an effect.
	Ignore
)

// rule is a cell that holds a verdict, with at most one exception.
type rule struct {
	usually Verdict
	except  variant
	then    Verdict
}

var (
	allow  = rule{usually: Allow}
	refuse = rule{usually: Refuse}
	ignore = rule{usually: Ignore}
)

func refuseIf(v variant) rule { return rule{Allow, v, Refuse} }

// allowIf and ignoreIf refuse all other uses.
func allowIf(v variant) rule  { return rule{Refuse, v, Allow} }
func ignoreIf(v variant) rule { return rule{Refuse, v, Ignore} }

func (r rule) verdict(op *cfs.Op) Verdict {
	if r.except.matches(op) {
		return r.then
	}
	return r.usually
}

// fact is a cell that holds yes or no, with at most one exception.
type fact struct {
	stated  bool
	usually bool
	except  variant
}

var (
	yes = fact{stated: true, usually: true}
	no  = fact{stated: true}
)

func onlyIf(v variant) fact { return fact{stated: true, except: v} }
func unless(v variant) fact { return fact{stated: true, usually: true, except: v} }

func (f fact) holds(op *cfs.Op) bool { return f.usually != f.except.matches(op) }

// NameEffect is what an operation does to directory entries.
type NameEffect uint8

// The effects.
const (
	KeepsNames  NameEffect = iota + 1
	AddsName               // Op.Name in Op.Dir, unless that is empty as for O_TMPFILE
	RemovesName            // Op.Name in Op.Dir
	MovesName              // from Op.Name in Op.Dir to Op.NewName in Op.NewDir
)

// roleSet is a set of cfs.Role.
type roleSet uint8

const (
	// noPeer has only cfs.RoleNone, which stands for the leader itself and is never checked.
	noPeer     roleSet = 1 << cfs.RoleNone
	servers    roleSet = 1 << cfs.RoleStorage
	trusted            = servers | 1<<cfs.RoleAdmin
	gateways           = trusted | 1<<cfs.RoleGateway
	allClients         = gateways | 1<<cfs.RoleClient
)

func (s roleSet) has(r cfs.Role) bool { return r != cfs.RoleNone && s&(1<<r) != 0 }
