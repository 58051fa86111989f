package fuse

import (
	"bytes"
	"strconv"
)

// groupsOf returns the supplementary groups of a thread, or nil if the thread is not visible.
func groupsOf(tid uint32) (groups []uint32) {
	status, _ := statusOf(tid, "status")
	_, rest, _ := bytes.Cut(status, []byte("\nGroups:"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	for field := range bytes.FieldsSeq(line) {
		if gid, err := strconv.ParseUint(string(field), 10, 32); err == nil {
			groups = append(groups, uint32(gid))
		}
	}
	return groups
}
