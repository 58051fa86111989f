package filebackup

import (
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

// addExclusions adds the patterns for restic, which sees the directory at the local path top. It
// and the inventory must agree on what they match.
func addExclusions(file *restic.PatternFile, all exclude.List, top string) {
	add := func(glob []string) { file.Add(restic.Quote(top) + "/" + strings.Join(glob, "/")) }
	for _, x := range all {
		for _, glob := range x.Globs {
			add(glob)
			// In restic, a second AnyDirs matches at least one name.
			if i := 1 + slices.Index(glob[1:], exclude.AnyDirs); i > 0 {
				add(slices.Concat(glob[:i], glob[i+1:]))
			}
		}
	}
}
