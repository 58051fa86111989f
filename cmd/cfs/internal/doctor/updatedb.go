package doctor

import (
	"regexp"
	"slices"
	"strings"
)

const updatedbConfig = "/etc/updatedb.conf"

var pruneFS = regexp.MustCompile(`(?m)^[ \t]*PRUNEFS[ \t]*=[ \t]*"([^"]*)"`)

// checkUpdatedb checks that locate's daily scan skips the mounts.
func (h host) checkUpdatedb() Check {
	const name = "updatedb-pruning"
	if !h.hasUpdatedb {
		return Check{name, on, "updatedb is not installed", ""}
	}
	// updatedb ignores case, and the entry "fuse" does not cover subtypes.
	if m := pruneFS.FindStringSubmatch(h.updatedbConfig); m != nil && slices.Contains(strings.Fields(strings.ToLower(m[1])), "fuse.cfs") {
		return Check{name, on, "PRUNEFS has fuse.cfs", ""}
	}
	return Check{name, off, "updatedb may walk the whole cluster every day", "add fuse.cfs to PRUNEFS in " + updatedbConfig}
}
