package fuse

import (
	"bytes"
	"os"
	"strconv"
)

// A request carries only the caller's user, group and thread ID. The functions here read the rest
// from /proc, which does not show thread 0.

// statusField returns a field of a thread's status, or nil if the thread is not visible.
func statusField(tid uint32, name string) []byte {
	status, _ := statusOf(tid, "status")
	_, rest, _ := bytes.Cut(status, []byte("\n"+name+":"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	return bytes.TrimSpace(line)
}

// groupsOf returns the supplementary groups of a thread, or nil if the thread is not visible.
func groupsOf(tid uint32) (groups []uint32) {
	for field := range bytes.FieldsSeq(statusField(tid, "Groups")) {
		if gid, err := strconv.ParseUint(string(field), 10, 32); err == nil {
			groups = append(groups, uint32(gid))
		}
	}
	return groups
}

// hasCapability reports whether a thread is visible and has a capability in the daemon's user
// namespace.
func hasCapability(tid uint32, capability int) bool {
	caps, err := strconv.ParseUint(string(statusField(tid, "CapEff")), 16, 64)
	if err != nil || caps&(1<<capability) == 0 {
		return false
	}
	theirs, _ := os.Readlink("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/ns/user")
	ours, err := os.Readlink("/proc/self/ns/user")
	return err == nil && theirs == ours
}
