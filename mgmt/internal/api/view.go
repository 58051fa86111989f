package api

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// hiddenError replaces the text of an error that may contain file names.
const hiddenError = "(an error that only administrators can see)"

// view decides which paths a caller may see, by the current permissions in the cluster. It lives
// for one request. After a failed lookup it hides paths, and err holds the cause.
type view struct {
	c    *clusterCall
	all  bool
	dirs map[string]dirAccess
	err  error
}

// dirAccess is what a caller may do with a directory. It is zero unless the caller can search all
// ancestors and knows every name in the path, by listing its parent or by owning it.
type dirAccess struct{ search, list bool }

// view returns the caller's view. An administrator manages all volumes, and so sees their paths.
func (c *clusterCall) view() *view {
	caller := &c.call.caller
	return &view{c: c, all: caller.access >= Admin || caller.UID == 0, dirs: map[string]dirAccess{}}
}

// shows reports whether the caller could find the name by listing its parent.
func (v *view) shows(name string) bool { return name == "/" || v.lists(path.Dir(name)) }

// lists reports whether the caller could list the directory.
func (v *view) lists(dir string) bool {
	return v.all || path.IsAbs(dir) && v.access(path.Clean(dir)).list
}

func (v *view) access(dir string) dirAccess {
	a, known := v.dirs[dir]
	if known || v.err != nil || dir != "/" && !v.access(path.Dir(dir)).search {
		return a
	}
	a, err := v.lookUp(dir)
	switch cfs.KindOf(err) {
	case cfs.KindOK, cfs.NotFound, cfs.NotDir, cfs.Stale, cfs.Usage:
	default:
		v.err = cfs.Errorf("", cfs.KindOf(err), "cannot check the caller's permissions: %v", cfs.KindOf(err))
	}
	v.dirs[dir] = a
	return a
}

func (v *view) lookUp(dir string) (dirAccess, error) {
	attr, err := v.c.Lookup(v.c.ctx, dir)
	if err != nil || !attr.IsDir() {
		return dirAccess{}, err
	}
	cred := v.c.call.caller.cred()
	// A directory of mode 0711 protects everything whose name the caller cannot guess.
	knowsName := attr.UID == cred.UID || v.shows(dir)
	if !knowsName {
		return dirAccess{}, nil
	}
	var acl perm.ACL
	if perm.NeedsACL(cred, &attr) {
		raw, err := v.c.Xattr(v.c.ctx, attr.Ino, cfs.XattrACLAccess)
		if err != nil && cfs.KindOf(err) != cfs.NoAttr {
			return dirAccess{}, err
		}
		var kind cfs.Kind
		if acl, kind = perm.ParseACL(raw); err == nil && kind != cfs.KindOK {
			return dirAccess{}, kind
		}
	}
	search := perm.Allowed(cred, &attr, acl, perm.Exec)
	return dirAccess{search, search && perm.Allowed(cred, &attr, acl, perm.Read)}, nil
}

// visible returns the items for which keep is true.
func (v *view) visible[T any](items []T, err error, keep func(*T) bool) ([]T, error) {
	items = slices.DeleteFunc(items, func(item T) bool { return !keep(&item) })
	return items, cmp.Or(err, v.err)
}

// redactStatus returns s, or a copy without the texts about replication that may name a file: the
// last error, and the policy differences and their note.
func (v *view) redactStatus(s *admin.Status) *admin.Status {
	if v.all || s.Replication == nil {
		return s
	}
	redacted := *s
	redacted.Replication = v.redactReplication(s.Replication)
	if s.Replication.LastError == "" {
		return &redacted
	}
	hide := strings.NewReplacer(s.Replication.LastError, hiddenError).Replace
	redacted.Health.Problems, redacted.Health.Reasons = nil, nil
	for _, text := range s.Health.Problems {
		redacted.Health.Problems = append(redacted.Health.Problems, hide(text))
	}
	for _, r := range s.Health.Reasons {
		r.Text = hide(r.Text)
		redacted.Health.Reasons = append(redacted.Health.Reasons, r)
	}
	return &redacted
}

// redactReplication is like redactStatus. It accepts nil.
func (v *view) redactReplication(s *admin.ReplicationStatus) *admin.ReplicationStatus {
	if v.all || s == nil {
		return s
	}
	redacted := *s
	redacted.PolicyDifferences, redacted.PolicyNote = []string{}, ""
	if s.LastError != "" {
		redacted.Alarm, redacted.LastError = strings.ReplaceAll(s.Alarm, s.LastError, hiddenError), hiddenError
	}
	return &redacted
}

// redactPaths returns s, or a copy that names no directory that the caller cannot see.
func (v *view) redactPaths(s *admin.Status) *admin.Status {
	if v.all {
		return s
	}
	redacted := *s
	if b := s.FileBackup; b != nil && !v.shows(b.Path) {
		redacted.FileBackup = &admin.FileBackup{LastNS: b.LastNS}
	}
	h := &redacted.Health
	h.Reasons, h.Warnings = slices.Clone(h.Reasons), slices.Clone(h.Warnings)
	for i, r := range h.Reasons {
		text := cmp.Or(r.Summary, r.Text)
		if r.Path != "" && !v.shows(r.Path) {
			text, h.Reasons[i].Path = strings.Replace(text, strconv.Quote(r.Path), "(hidden)", 1), ""
		}
		if at := slices.Index(h.Warnings, r.Text); at >= 0 {
			h.Warnings[at] = text
		}
		h.Reasons[i].Text, h.Reasons[i].NextStep = text, cmp.Or(r.AnonymousStep, r.NextStep)
	}
	return &redacted
}
