package procjobs

import (
	"bytes"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/internal/fusehost"
	"github.com/claudefs/claudefs/internal/loss"
)

var (
	// switchers run a command as another user, perhaps in a new session or control group.
	switchers = []string{"sudo", "sudo-rs", "su", "runuser", "doas"}
	shells    = []string{"sh", "bash", "dash", "ash", "zsh", "ksh", "ksh93", "mksh", "csh", "tcsh", "fish"}
	starters  = []string{"sshd", "sshd-session", "cron", "crond", "atd", "slurmd", "slurmstepd"}
)

// Lineage implements fusehost.Jobs.
func (h *Host) Lineage(tid uint32) fusehost.Lineage {
	self, err := StatusOf(tid)
	if err != nil {
		return fusehost.Lineage{}
	}
	// A shell or a build starts many short processes, which would all walk the same line.
	key := siblingKey{self.parent, self.session, self.uids, self.isSwitcher()}
	l := h.siblings.Get(key, func() (fusehost.Lineage, bool) { return h.findShell(self) })
	l.Role = self.role()
	return l
}

// siblingKey is all of a process that its shell depends on, apart from its control group.
type siblingKey struct {
	parent, session uint32
	uids            [4]uint32
	isSwitcher      bool
}

// findShell follows a process's parents for as long as each has run its child as a part of its own
// job, and notes the last change of user. It reports whether the result holds for siblings too.
func (h *Host) findShell(at Status) (l fusehost.Lineage, isShared bool) {
	l.Session = at.session
	for depth := range maxAncestors {
		parent, err := StatusOf(at.parent)
		if err != nil {
			break // The process has exited, or is outside our view.
		}
		keepsUser := !at.isSwitcher() && parent.UID() == at.UID()
		if depth == 0 { // A change of user also depends on the process's own control group.
			isShared = keepsUser
		}
		switch {
		case parent.isSwitcher():
		case keepsUser:
			// Root's daemons start each job in a new session.
			if at.UID() == 0 && parent.session != at.session {
				return l, isShared
			}
		case h.hasRunStep(parent, at):
			l.Shell, l.ShellUID, l.Session = uint32(parent.PID), parent.UID(), parent.session
		default:
			return l, isShared
		}
		at = parent
	}
	return l, isShared
}

// hasRunStep reports whether a child that has changed its user, or is about to, belongs to the job
// of its parent. The alternative is that the parent is a daemon that starts others' jobs.
func (h *Host) hasRunStep(parent, child Status) bool {
	isRoot, sameSession := parent.UID() == 0, parent.session == child.session
	switch {
	case isRoot && !sameSession:
		return false
	case child.isSwitcher():
		return !isRoot || parent.isShell() || !parent.isService()
	case isRoot && !parent.isShell():
		return false
	}
	// A program such as setpriv changes its user without a trace, so it must stay close to its shell.
	return sameSession && bytes.Equal(h.ControlGroups(uint32(parent.PID)), h.ControlGroups(uint32(child.PID)))
}

// isSwitcher also requires root's rights, because any program can choose its name.
func (s Status) isSwitcher() bool { return s.uids[2] == 0 && slices.Contains(switchers, s.name) }

func (s Status) isShell() bool {
	// A script's process has the script's name.
	program, _ := os.Readlink(procPath(uint32(s.PID), "exe"))
	return slices.Contains(shells, s.name) || slices.Contains(shells, strings.TrimSuffix(path.Base(program), " (deleted)"))
}

// isService reports whether a process is the main one of a service, or a daemon.
func (s Status) isService() bool {
	parent, err := StatusOf(s.parent)
	return err != nil || isInit(parent.PID, parent.name) || s.role() == loss.Starter
}

func (s Status) role() loss.Role {
	keepsRoot := s.uids[2] == 0
	actsForUser := s.uids[3] != 0 || strings.HasPrefix(s.name, "smbd")
	switch {
	case keepsRoot && slices.Contains(starters, s.name):
		return loss.Starter
	case keepsRoot && actsForUser:
		return loss.Server
	case s.InContainer:
		return loss.Contained
	}
	return loss.Ordinary
}
