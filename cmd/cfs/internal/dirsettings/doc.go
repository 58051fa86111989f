// Package dirsettings saves and restores the settings of a tree: its volumes, quotas, snapshot
// schedules and grants.
//
//	s, err := dirsettings.Read(ctx, a, "/projects")
//	...
//	report, err := s.Restore(ctx, a, dirsettings.Target{Dir: "/copy", Dirs: dirs})
//
// "cfs backup restore" and "cfs admin snapshot restore" follow the same rule:
//
//   - A restore adds the missing settings of the directories that it has created or overwritten.
//   - It never changes an existing quota, schedule or grant.
//   - A copy at another path gets no schedules by default, because snapshots block its removal.
//   - It reports each setting that differs from its source afterwards.
//
// A restored grant is a new one, which admits no client of an earlier grant of that name.
package dirsettings
