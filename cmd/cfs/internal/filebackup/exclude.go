package filebackup

import (
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

const (
	// anyDirs is the part of a pattern that matches any number of names, including none.
	anyDirs = "**"
	// maxPatternBytes bounds a pattern.
	maxPatternBytes = 4096
)

// exclusion is one pattern of --exclude. The inventory and restic must agree on what it matches.
type exclusion struct {
	text string
	// globs match paths relative to the directory that is backed up, one part for each name.
	globs [][]string
	used  bool
}

type exclusions []exclusion

// parseExclusions prepares patterns for a backup of dir. An absolute pattern matches paths in the
// cluster, and one that starts with "./" is relative to dir. Any other matches at every depth. The
// parts between slashes are patterns of path.Match, or anyDirs.
func parseExclusions(patterns []string, dir string) (exclusions, error) {
	var all exclusions
	for _, text := range patterns {
		invalid := func(why string) (exclusions, error) {
			return nil, cfs.Errorf("", cfs.Usage, "invalid --exclude %.200q: %s", text, why)
		}
		parts := splitPath(text)
		switch {
		case text == "":
			return invalid("the pattern is empty")
		case len(text) > maxPatternBytes:
			return invalid("the pattern is too long")
		case strings.ContainsAny(text, "\n\x00"):
			return invalid("write ? for a newline")
		case text[0] == '!':
			return invalid(`patterns cannot be negated; write \! for a name that starts with !`)
		case slices.Contains(parts, ".."):
			return invalid("a pattern cannot contain ..")
		case slices.ContainsFunc(parts, func(part string) bool { _, err := path.Match(part, ""); return err != nil }):
			return invalid(`write \[ or \\ for these characters in a name`)
		}
		if n := len(parts); n > 0 && parts[n-1] == anyDirs {
			parts[n-1] = "*" // Excluding the entries of a directory excludes all below them.
		}
		if i := slices.Index(parts[min(1, len(parts)):], anyDirs); i >= 0 && slices.Contains(parts[i+2:], anyDirs) {
			return invalid("** can appear only once after the start")
		}
		x := exclusion{text: text, globs: [][]string{parts}}
		if text[0] == '/' {
			x.globs = below(parts, splitPath(dir))
		} else if len(parts) > 0 && parts[0] != anyDirs && !strings.HasPrefix(text, "./") {
			x.globs[0] = append([]string{anyDirs}, parts...)
		}
		if slices.ContainsFunc(x.globs, func(glob []string) bool { return len(glob) == 0 }) {
			return invalid("it matches the whole directory that is backed up")
		}
		all = append(all, x)
	}
	return all, nil
}

// splitPath returns the names in a path, without empty ones and ".".
func splitPath(name string) []string {
	return slices.DeleteFunc(strings.Split(name, "/"), func(part string) bool { return part == "" || part == "." })
}

// below returns what can remain of a glob after it has matched the names of a directory. An empty
// remainder means that the glob matches the directory or an ancestor.
func below(glob, dir []string) [][]string {
	switch {
	case len(glob) == 0 || len(dir) == 0:
		return [][]string{glob}
	case glob[0] == anyDirs:
		return append(below(glob[1:], dir), below(glob, dir[1:])...)
	case matchName(glob[0], dir[0]):
		return below(glob[1:], dir[1:])
	}
	return nil
}

func matchName(pattern, name string) bool {
	ok, _ := path.Match(pattern, name) // parseExclusions has checked the syntax.
	return ok
}

// matchGlob compares from the end, where most paths differ.
func matchGlob(glob, names []string) bool {
	last := len(glob) - 1
	switch {
	case last < 0:
		return len(names) == 0
	case glob[last] == anyDirs:
		return last == 0 || matchGlob(glob[:last], names) || len(names) > 0 && matchGlob(glob, names[:len(names)-1])
	}
	return len(names) > 0 && matchName(glob[last], names[len(names)-1]) && matchGlob(glob[:last], names[:len(names)-1])
}

// match reports whether a path is excluded, and marks the patterns that match it as used.
func (all exclusions) match(names []string) (matched bool) {
	for i, x := range all {
		if slices.ContainsFunc(x.globs, func(glob []string) bool { return matchGlob(glob, names) }) {
			all[i].used, matched = true, true
		}
	}
	return matched
}

// cover reports whether a path or one of its ancestors is excluded.
func (all exclusions) cover(names []string) bool {
	return len(names) > 0 && (all.match(names) || all.cover(names[:len(names)-1]))
}

// addTo adds the patterns for restic, which sees the directory at the local path top.
func (all exclusions) addTo(file *restic.PatternFile, top string) {
	add := func(glob []string) { file.Add(restic.Quote(top) + "/" + strings.Join(glob, "/")) }
	for _, x := range all {
		for _, glob := range x.globs {
			add(glob)
			// In restic, a second anyDirs matches at least one name.
			if i := 1 + slices.Index(glob[1:], anyDirs); i > 0 {
				add(slices.Concat(glob[:i], glob[i+1:]))
			}
		}
	}
}
