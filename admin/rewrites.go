package admin

import (
	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/units"
)

// rewritesPaused is why the restriper leaves stripes where they are.
const rewritesPaused = "rewriting is paused for data that snapshots, clones or backups retain, because second copies would fill the cluster"

func lacksSpareSpace(s *conn.State) bool {
	total := s.Reply.Statfs.GetTotalBytes()
	return total > 0 && layout.Spare(s.Reply.Statfs.GetFreeBytes(), total) == 0
}

func rotationLacksSpace(s *conn.State) bool {
	total := s.Reply.Statfs.GetTotalBytes()
	return total > 0 && layout.RotationSpare(s.Map.Encryption, s.Reply.Statfs.GetFreeBytes(), total) == 0
}

// checkRewrites reports data that has to leave its group, and waits for space or for backups.
func (h *Health) checkRewrites(s *conn.State) {
	stranded, target := placement.Stranded(s.Map, groupUsage(s)), layout.Target(s.Map).Protection()
	var leaving, outdated uint64
	for _, g := range s.Map.Groups {
		switch n := dataBytes(&g, s.Usage[g.ID]); {
		case stranded[g.ID]:
			leaving += n
		case g.Key != s.Map.Encryption.Key && !rotationLacksSpace(s): // It is being rewritten.
		case g.Key != s.Map.Encryption.Key || g.Protection().Less(target):
			outdated += n
		}
	}
	if leaving+outdated > 0 && lacksSpareSpace(s) {
		h.report(healthcheck.RewriteWaiting, "%s has an old key or layout; %s", units.Format(leaving+outdated), rewritesPaused)
	}
	if leaving > 0 && s.Reply.Backups > 0 {
		h.report(healthcheck.RewriteWaiting, "%s can leave its devices only by being rewritten, and older backups keep it there", units.Format(leaving)).NextStep = stepOldBackups
	}
}
