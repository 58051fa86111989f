package main

import (
	"flag"
	"maps"
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cmd/cfs/internal/admincmd"
	"github.com/claudefs/claudefs/cmd/cfs/internal/bench"
	"github.com/claudefs/claudefs/cmd/cfs/internal/doctor"
	"github.com/claudefs/claudefs/cmd/cfs/internal/filebackup"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clitest"
	"github.com/claudefs/claudefs/mgmt"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func TestGolden(t *testing.T) {
	var options []string
	for _, name := range slices.AppendSeq(slices.Concat(otherOptions, contextOptions), maps.Keys(plainOptions)) {
		options = append(options, "cfs mount -o "+name+": option")
	}
	for name := range enablingOptions {
		options = append(options, "cfs mount -o "+name+": option")
	}
	// The commands build these objects inline. TestRecordedClusters in test/compat runs the
	// commands and compares their output with the list.
	type object = map[string]any
	text := object{"text": ""}
	enrolled := object{"role": "", "key": "", "cluster_id": "", "expires": "", "identity_dir": ""}

	clitest.Binary{
		Roots: []*cobra.Command{newRoot(), newMountHelper(), newUmountHelper()},
		Extra: options,
		Documents: map[string]any{
			"losses":                  object{"mounts": []mountLosses{}},
			"losses clear":            object{"mounts": []clearedLosses{}},
			"admin backup":            admin.BackupFile{},
			"admin backup list":       object{"backups": []admin.Backup{}},
			"admin backup remove":     text,
			"admin backup verify":     admincmd.VerifiedBackup{},
			"admin bench":             bench.Result{},
			"admin bundle":            object{"path": "", "files": 0, "missing": []string{}},
			"admin devices":           object{"devices": []admin.Device{}},
			"admin enrol":             enrolled,
			"admin fsck":              fsck.Report{},
			"admin lost":              object{"files": []admin.LostFile{}},
			"admin events":            admin.Events{},
			"admin forget":            text,
			"admin groups":            object{"groups": []admin.Group{}},
			"admin identity list":     object{"identities": []admin.Identity{}},
			"admin job list":          object{"jobs": []admin.Job{}},
			"admin journal add":       text,
			"admin journal consumers": object{"consumers": []admin.Consumer{}},
			"admin journal done":      object{"name": "", "index": 0},
			"admin journal remove":    text,
			"admin journal tail":      admincmd.ChangeLine{},
			"admin nodes":             object{"nodes": []admin.Node{}, "feature_level": 0},
			"admin revoke":            admincmd.Revocation{},
			"admin scrub":             admin.ScrubResult{},
			"admin space":             admin.SpaceAccount{},
			"admin session expire":    text,
			"admin sessions":          object{"sessions": []admin.Session{}},
			"admin status":            admin.Status{},
			"admin s3key create":      admincmd.S3Key{},
			"admin s3key list":        object{"keys": []admincmd.S3Key{}},
			"admin s3key remove":      text,
			"admin token create":      admin.Token{},
			"admin token list":        object{"tokens": []admin.Token{}},
			"admin token remove":      text,
			"admin top":               admin.Load{},
			"admin trace":             admin.Traces{},
			"admin redundancy set":    admin.Redundancy{},
			"admin redundancy show":   admin.Redundancy{},
			"admin upgrade finish":    admin.UpgradeResult{},
			"admin upgrade status":    admin.UpgradeStatus{},
			"version":                 cli.VersionDoc{},

			"cache drop, cache status, cache warm": cacheReport{},

			"admin device list":                 object{"devices": []admin.Device{}},
			"admin health list":                 object{"checks": []admin.Check{}},
			"admin node list, admin voter list": object{"nodes": []admin.Node{}, "feature_level": 0},
			"admin session list":                object{"sessions": []admin.Session{}},

			"doctor": doctor.Report{},

			"backup create":  filebackup.Created{},
			"backup list":    object{"backups": []filebackup.Backup{}},
			"backup restore": filebackup.Restored{},
			"backup verify":  admincmd.VerifiedRepository{},

			"admin grant create, admin grant set, admin grant remove, admin limit set, admin limit remove, admin quota set, admin quota remove": text,

			"admin clock reset": text,
			"admin grant list":  object{"grants": []admin.Grant{}},
			"admin limit list":  object{"limits": []admin.ClientLimit{}},
			"admin quota list":  object{"owners": []admin.OwnerUsage{}},
			"quota":             object{"quotas": []quotaLine{}},

			"admin scan":             admincmd.ScanLine{},
			"admin snapshot create":  admincmd.ListedSnapshot{},
			"admin snapshot delete":  admincmd.DeletedSnapshot{},
			"admin volume purge":     admin.PurgeResult{},
			"stats":                  jobStats{},
			"admin snapshot list":    object{"snapshots": []admincmd.ListedSnapshot{}},
			"admin snapshot restore": admincmd.RestoredSnapshot{},
			"admin snapshot schedule, admin snapshot schedule list":      object{"schedules": []admin.Schedule{}},
			"admin snapshot schedule remove":                             text,
			"admin snapshot schedule set":                                admin.Schedule{},
			"admin volume create, admin volume remove, admin volume set": admin.Volume{},
			"admin volume list":                                          object{"volumes": []admin.Volume{}},

			"mgmt login, mgmt token create, mgmt token revoke": mgmt.Token{},
			"mgmt token list": object{"tokens": []mgmt.Token{}},
			"mgmt audit":      object{"entries": []mgmt.AuditEntry{}},

			"admin shared-writes, admin shared-writes set, admin shared-writes show": admin.SharedWrites{},

			"admin health": object{"checks": []admin.Check{}},
			"admin health explain, admin health mute, admin health unmute": text,

			"admin key rotate, admin key status": admin.KeyStatus{},

			"admin replication pair":      admin.Pairing{},
			"admin replication conflicts": object{"conflicts": []admin.ReplicationConflict{}},
			"admin replication status, admin replication pause, admin replication resume, admin replication set": admin.ReplicationStatus{},
			"admin replication promote, admin replication demote, admin replication unpair":                      admin.ReplicationStatus{},
			"admin replication resolve": admin.ReplicationStatus{},

			"admin device reclaim": admin.DeviceChange{},
			"admin device add, admin device remove, admin device replace":                              admin.DeviceChange{},
			"admin job cancel, admin job pause, admin job rate, admin job rebalance, admin job resume": admin.DeviceChange{},
			"admin node drain, admin node remove, admin node ok-to-stop, admin node maintenance":       admin.NodeChange{},
			"admin voter add, admin voter remove, admin voter replace":                                 admin.NodeChange{},
		},
	}.Check(t, *update)
}
