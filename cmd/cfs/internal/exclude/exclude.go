// Package exclude matches the patterns of --exclude, which backups and purges share.
package exclude

import (
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// AnyDirs is the part of a pattern that matches any number of names, including none.
	AnyDirs = "**"
	// maxPatternBytes bounds a pattern.
	maxPatternBytes = 4096
)

// Pattern is one pattern of --exclude.
type Pattern struct {
	Text string
	// Globs match paths relative to the top directory, one part for each name.
	Globs [][]string
	// Used is set once it has matched.
	Used bool
}

// List is the patterns of one command.
type List []Pattern

// Parse prepares patterns for the tree of dir. An absolute pattern matches paths in the
// cluster, and one that starts with "./" is relative to dir. Any other matches at every depth. The
// parts between slashes are patterns of path.Match, or AnyDirs.
func Parse(patterns []string, dir string) (List, error) {
	var all List
	for _, text := range patterns {
		invalid := func(why string) (List, error) {
			return nil, cfs.Errorf("", cfs.Usage, "invalid --exclude %.200q: %s", text, why)
		}
		parts := SplitPath(text)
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
		if n := len(parts); n > 0 && parts[n-1] == AnyDirs {
			parts[n-1] = "*" // Excluding the entries of a directory excludes all below them.
		}
		if i := slices.Index(parts[min(1, len(parts)):], AnyDirs); i >= 0 && slices.Contains(parts[i+2:], AnyDirs) {
			return invalid("** can appear only once after the start")
		}
		x := Pattern{Text: text, Globs: [][]string{parts}}
		if text[0] == '/' {
			x.Globs = below(parts, SplitPath(dir))
		} else if len(parts) > 0 && parts[0] != AnyDirs && !strings.HasPrefix(text, "./") {
			x.Globs[0] = append([]string{AnyDirs}, parts...)
		}
		if slices.ContainsFunc(x.Globs, func(glob []string) bool { return len(glob) == 0 }) {
			return invalid("it matches the whole directory")
		}
		all = append(all, x)
	}
	return all, nil
}

// FixedPrefix returns the path below the top directory that every match starts with. It ends before
// the first name that has a wildcard, and may be empty.
func (x Pattern) FixedPrefix() string {
	if len(x.Globs) != 1 {
		return ""
	}
	var names []string
	for _, part := range x.Globs[0] {
		var name []byte
		for i := 0; i < len(part); i++ {
			if strings.IndexByte("*?[", part[i]) >= 0 {
				return path.Join(names...)
			}
			if part[i] == '\\' && i+1 < len(part) {
				i++
			}
			name = append(name, part[i])
		}
		names = append(names, string(name))
	}
	return path.Join(names...)
}

// SplitPath returns the names in a path, without empty ones and ".".
func SplitPath(name string) []string {
	return slices.DeleteFunc(strings.Split(name, "/"), func(part string) bool { return part == "" || part == "." })
}

// below returns what can remain of a glob after it has matched the names of a directory. An empty
// remainder means that the glob matches the directory or an ancestor.
func below(glob, dir []string) [][]string {
	switch {
	case len(glob) == 0 || len(dir) == 0:
		return [][]string{glob}
	case glob[0] == AnyDirs:
		return append(below(glob[1:], dir), below(glob, dir[1:])...)
	case matchName(glob[0], dir[0]):
		return below(glob[1:], dir[1:])
	}
	return nil
}

func matchName(pattern, name string) bool {
	ok, _ := path.Match(pattern, name) // Parse has checked the syntax.
	return ok
}

// matchGlob compares from the end, where most paths differ.
func matchGlob(glob, names []string) bool {
	last := len(glob) - 1
	switch {
	case last < 0:
		return len(names) == 0
	case glob[last] == AnyDirs:
		return last == 0 || matchGlob(glob[:last], names) || len(names) > 0 && matchGlob(glob, names[:len(names)-1])
	}
	return len(names) > 0 && matchName(glob[last], names[len(names)-1]) && matchGlob(glob[:last], names[:len(names)-1])
}

// Match reports whether a path is excluded, and marks the patterns that match it as used.
func (all List) Match(names []string) (matched bool) {
	for i, x := range all {
		if slices.ContainsFunc(x.Globs, func(glob []string) bool { return matchGlob(glob, names) }) {
			all[i].Used, matched = true, true
		}
	}
	return matched
}

// Cover reports whether a path or one of its ancestors is excluded.
func (all List) Cover(names []string) bool {
	return len(names) > 0 && (all.Match(names) || all.Cover(names[:len(names)-1]))
}
