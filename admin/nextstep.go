package admin

import (
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
)

// The values of [Reason].NextStep.
const (
	stepElection   = "Wait a few seconds for an election. If this lasts, check the voters' logs and the network between them."
	stepLeaderLog  = "If this lasts, check the leader's log."
	stepAllReasons = `"cfs admin status --json" lists all problems and warnings.`
	stepVoters     = `Run three voters: add a server, then run "cfs admin voter add NODE".`

	stepMetadataSpace  = "Free space on the disk of the server's data directory, or delete files and snapshots."
	stepDamagedReplica = `The server rebuilds it from the other voters: check its log and its disk. If it is the only voter, see "cfs server restore --help".`
	stepStalledVoter   = "Check the server's log, its metadata disk and its link to the leader. Do not stop another voter meanwhile."
	stepFaultInjection = "Unless this is a test cluster, restart the server without CLAUDEFS_FAULT_DIR in its environment."
	stepLink           = "Check the routes, firewalls and MTU between the two machines."

	stepUnreadable = "Bring back the nodes and devices that are down. Do not remove or format them: they hold data that is needed."
	stepReduced    = "Bring back the nodes and devices that are down, or replace them. The data is readable meanwhile."
	stepWaitForJob = `Wait for the job, which "cfs admin job list" shows. If it makes no progress, add devices or free space.`
	stepBlocked    = `Bring back the nodes and devices that are down, or add devices. "cfs admin redundancy show" has the requirement.`
	stepSpace      = `Delete files or snapshots, or add a device with "cfs admin device add PATH --node NODE".`
	stepSpareSpace = "Take a new backup and remove the older ones, delete snapshots or files, or add devices. Rewriting resumes when an eighth of the capacity is free."
	stepOldBackups = "When the job makes no more progress, take a new backup and remove the older ones."
	stepRedundancy = `Add devices or servers, and check the minimum with "cfs admin redundancy show".`
	stepRestripe   = "Keep all devices up and leave free space. The cluster restripes the data by itself."

	stepFinishUpgrade = `Upgrade every server, then run "cfs admin upgrade finish".`
	stepDomains       = "Add servers in other failure domains, or correct --failure-domain. Three domains of equal capacity suffice."
	stepDomainDown    = "Check the power and the network of the domain, and start its servers."
	stepCrowded       = `Keep all devices up and leave free space in every domain. Rebalance jobs, which "cfs admin job list" shows, move the shards.`

	stepDeviceDown = `If the device's server is down, start it. Otherwise check its log, and run "cfs admin device replace DEVICE PATH" if the device has failed.`
	stepUnusable   = "Correct the device's path or its hardware, then restart the server."
	stepReclaim    = "Check that no server runs on an old copy of its data directory before you let reclaim continue."
	stepDamage     = `Bring back all devices, then run "cfs admin scrub --wait". Replace the device if the damage grows.`
	stepLostShards = `Find the damaged files with "cfs admin fsck", and restore them from another copy.`
	stepFsck       = `Run "cfs admin fsck" when all servers are up.`

	stepConsumerLost    = `Restart the consumer from a new scan, or remove it with "cfs admin journal remove NAME".`
	stepConsumerLag     = `Start the consumer, or remove it with "cfs admin journal remove NAME".`
	stepBackups         = "Check that the server can write to its backup directory, and that the directory is outside the cluster and has free space."
	stepSchedules       = `Remove the cause, and the leader retries within 30 s. Or remove the schedule with "cfs admin snapshot schedule remove PATH NAME".`
	stepIndexStopped    = `Start "cfs mgmt". If it is gone for good, remove its consumer with "cfs admin journal remove".`
	stepQuota           = `Delete files in the volume, or raise its quota with "cfs admin volume set".`
	stepVanishedClients = `Check the machines and mount again; writes that were not synced may be lost. "cfs admin forget NAME" ends the warning.`
	stepSiteFlags       = "Restart the servers with the same --site-id and --replication-target."
)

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

func stepReplication(s *ReplicationStatus) string {
	if s.NextStep == "" {
		return `See "cfs admin replication status".`
	}
	return strings.ToUpper(s.NextStep[:1]) + s.NextStep[1:] + "."
}

const stepLoss = "That client's log lists every file. Compare its recovery files with the current ones, or run the job again. This warning ends after an hour."

func stepSlowClient(session uint64) string {
	return fmt.Sprintf(`Check that client's log. "cfs admin session expire %d" ends the wait, but the client loses its uncommitted data.`, session)
}
