package loss

import "github.com/claudefs/claudefs/cfs"

// Writer is the user and the control group of a process. The zero value is an unknown writer.
// Later releases decode it from JSON, so its field names are fixed.
type Writer struct {
	User cfs.User
	// Group is a hash of the control group's path. It is 0 if the process is not visible.
	Group uint32 `json:",omitzero"`
	// Instance is 0 if it is unknown, as for the writers of releases up to 0.5.0.
	Instance Instance `json:",omitzero"`
	Role     Role     `json:",omitzero"`
	// Shell is set if the process is a step: another user has run it, as with sudo.
	Shell Shell `json:",omitzero"`
}

// Instance tells a control group from earlier and later ones with the same path. In a batch job it
// is that of the job's own group, which contains the groups of all steps. Logs store the values.
type Instance uint64

// BatchJob is the bit of an Instance that is set in a batch job.
const BatchJob Instance = 1 << 63

// Role is what a process is, as far as the rules for stops differ. Logs store the values.
type Role uint8

const (
	// Ordinary is every other process.
	Ordinary Role = iota
	// Contained is a process in a container, whose user may be that of other tenants too.
	Contained
	// Server is a process that acts for remote users, as those of Samba do.
	Server
	// Starter is a daemon that starts others' jobs, such as sshd.
	Starter
)

// Shell is the process that has run a step, or the outermost one if steps are nested.
type Shell struct {
	User     cfs.User
	Group    uint32
	Instance Instance
	Session  uint32
}

// rootUser is the user whose processes start the logins, services and containers of others.
const rootUser cfs.User = 1

// IsStep reports whether the writer belongs to the job of another user's shell.
func (w Writer) IsStep() bool { return w.Shell != Shell{} }

// Job returns the shell of a step as a writer, or else w.
func (w Writer) Job() Writer {
	if !w.IsStep() {
		return w
	}
	return Writer{User: w.Shell.User, Group: w.Shell.Group, Instance: w.Shell.Instance, Role: w.Role}
}

// Users returns the writer's user, and that of its shell if it is a step.
func (w Writer) Users() []cfs.User {
	if w.IsStep() {
		return []cfs.User{w.User, w.Shell.User}
	}
	return []cfs.User{w.User}
}

// InSameGroup reports whether two writers are in one batch job, or else in one instance of a
// control group.
func (w Writer) InSameGroup(other Writer) bool {
	// Instances come first, because a daemon in another cgroup namespace sees other paths.
	if w.Instance != 0 && other.Instance != 0 {
		return w.Instance == other.Instance
	}
	return w.Group == other.Group
}

// is reports whether two writers may have the same user, and are in the same group.
func (w Writer) is(other Writer) bool { return w.User.MayBe(other.User) && w.InSameGroup(other) }

// worksFor reports whether u may be one of the writer's Users.
func (w Writer) worksFor(u cfs.User) bool { return w.User.MayBe(u) || w.Job().User.MayBe(u) }
