package admin

import (
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The next steps that replace the action of a check.
const (
	stepAllReasons  = `"cfs admin status --json" lists all problems and warnings.`
	stepOldBackups  = "When the job makes no more progress, take a new backup and remove the older ones."
	stepLostStripes = `The job rebuilds what it can, and ends when no file, snapshot or metadata backup refers to lost data: see "cfs admin lost".`
	stepCrowded     = `Keep all devices up and leave free space in every domain. Rebalance jobs, which "cfs admin job list" shows, move the shards.`
)

// action returns the usual next step for a check.
func action(code healthcheck.Code) string { return code.Check().Action }

func stepEndMaintenance(id cfs.NodeID) string {
	return fmt.Sprintf(`When the work is done, run "cfs admin node maintenance %d --for 0".`, id)
}

func stepNodeDown(s *conn.State, n cfs.Node) string {
	if n.MaintenanceUntilNS != 0 {
		return fmt.Sprintf("Finish the maintenance, and start the server at %s.", n.Addr)
	}
	return fmt.Sprintf("Start the server at %s, or check its log and its network. If it is lost permanently, %s.", n.Addr, removalStep(s, n))
}

// removalStep returns the first step of a server's removal that has not been done yet.
func removalStep(s *conn.State, n cfs.Node) string {
	holdsData := false
	for _, d := range s.Map.Devices {
		if d.ID.Node() != n.ID {
			continue
		}
		if !d.Draining {
			return fmt.Sprintf(`run "cfs admin node drain %d"`, n.ID)
		}
		holdsData = holdsData || s.HoldsData(d.ID)
	}
	switch {
	case holdsData:
		return `wait for its drain, which "cfs admin job list" shows`
	case n.Voter:
		return fmt.Sprintf(`run "cfs admin voter replace %d NODE" or "cfs admin voter remove %[1]d"`, n.ID)
	}
	return fmt.Sprintf(`run "cfs admin node remove %d"`, n.ID)
}

func stepReplace(id cfs.DeviceID) string {
	return fmt.Sprintf(`Replace it with "cfs admin device replace %v PATH", or remove it with "cfs admin device remove %[1]v".`, id)
}

func stepUnopened(d *wirepb.FailedDevice) string {
	replace := stepReplace(cfs.DeviceID(d.Id))
	if d.Awaited {
		return "Reconnect the drive, and it returns by itself. If it is broken: " + replace
	}
	return replace
}

func stepReplication(s *ReplicationStatus) string {
	if s.NextStep == "" {
		return action(healthcheck.ReplicationAlarm)
	}
	return strings.ToUpper(s.NextStep[:1]) + s.NextStep[1:] + "."
}

func stepSlowClient(session uint64) string {
	return fmt.Sprintf(`Check that client's log. "cfs admin session expire %d" ends the wait, but the client loses its uncommitted data.`, session)
}
