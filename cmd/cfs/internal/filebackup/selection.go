package filebackup

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

// selection is the part of a backup that a restore is asked for. A nil selection is all of it.
type selection struct {
	dir     string           // that was backed up
	paths   map[escaped]bool // relative to dir
	outside []string         // absolute paths that are not below dir
}

// newSelection takes paths that are absolute in the cluster of the backup, or relative to dir.
func newSelection(dir string, paths []string) (*selection, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	s := &selection{dir: dir, paths: map[escaped]bool{}}
	for _, name := range paths {
		parts := exclude.SplitPath(name)
		if name == "" || slices.ContainsFunc(parts, func(part string) bool { return part == ".." || !cfs.ValidName(part) }) {
			return nil, cfs.Errorf("", cfs.Usage, `invalid path %.300q: it is empty, contains "..", or has a name above %d bytes`, name, cfs.MaxName)
		}
		if !path.IsAbs(name) {
			name = path.Join(dir, name)
		}
		if rel, ok := dirsettings.Relative(dir, name); ok {
			s.paths[rel] = true
		} else {
			s.outside = append(s.outside, name)
		}
	}
	if len(s.paths) == 0 {
		return nil, cfs.Errorf("", cfs.NotFound, "%q is not in this backup of %q: give a path in the cluster below that, or one relative to it", s.outside[0], dir)
	}
	return s, nil
}

// contains reports whether a path or one of its ancestors is selected.
func (s *selection) contains(rel escaped) bool {
	if s == nil {
		return true
	}
	for name := path.Clean(string(rel)); !s.paths[escaped(name)]; name = path.Dir(name) {
		if name == "." || name == "/" {
			return false
		}
	}
	return true
}

// includePatterns returns restic's list of what to restore.
func includePatterns(paths []escaped) (file restic.PatternFile) {
	file.AddPath("/" + settingsName)
	for _, rel := range paths {
		file.AddPath(dirsettings.Resolve("/"+filesName, rel))
	}
	return file
}

// parents returns the paths below to of the directories that only lead to selected files.
func (s *selection) parents(to string) map[string]bool {
	if s == nil {
		return nil
	}
	parents := map[string]bool{}
	for rel := range s.paths {
		for name := string(rel); name != "."; {
			if name = path.Dir(name); !s.contains(escaped(name)) {
				parents[path.Join(to, name)] = true
			}
		}
	}
	return parents
}

// missing returns the absolute paths that a restored tree lacks.
func (s *selection) missing(ctx context.Context, c *client.Client, root cfs.Ino) ([]string, error) {
	if s == nil {
		return nil, nil
	}
	missing := slices.Clone(s.outside)
	for rel := range s.paths {
		if ino, err := lookupPath(ctx, c, root, rel); err != nil {
			return nil, err
		} else if ino == 0 {
			missing = append(missing, dirsettings.Resolve(s.dir, rel))
		}
	}
	slices.SortFunc(missing, strings.Compare)
	return missing, nil
}
