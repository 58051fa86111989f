// Package admin inspects and changes a ClaudeFS cluster. It is the library behind "cfs admin".
//
//	servers := []string{"10.0.0.1:9400", "10.0.0.2:9400"}
//	store, err := identity.Locator{Admin: true}.Open(ctx, servers, "")
//	...
//	c, err := admin.Dial(ctx, admin.Config{Servers: servers, TLS: identity.TLS(store)})
//	...
//	defer c.Close()
//	status, err := c.Status(ctx)
//
// A [Client] finds the leader by itself, follows it after an election, and learns the other
// servers' addresses from the cluster map. It has no session and holds no leases.
//
// # Operations
//
//   - Monitoring: [Client.Status], [Client.Jobs], [Client.Sessions], [Client.Top], [Client.Traces],
//     [Client.MeasureActivity], [Client.ListEvents], [Client.Diagnostics], [Health.Checks],
//     [Client.Mute].
//   - Devices: [Client.AddDevice], [Client.RemoveDevice], [Client.ReplaceDevice], [Client.Scrub].
//     A job moves a device's shards; see [Client.PauseJob] and the methods next to it.
//   - Membership: [Client.AddVoter], [Client.RemoveVoter], [Client.DrainNode], [Client.RemoveNode].
//   - Volumes and snapshots: [Client.CreateVolume], [Client.SetQuota], [Client.CreateSnapshot],
//     [Client.SetSchedule], [Client.Scan].
//   - Settings: [Client.SetRedundancy], [Client.SetSharedWrites], [Client.FinishUpgrade].
//   - Two sites: [Client.Pair], [Client.ReplicationStatus], [Client.WaitForReplication],
//     [Client.ReplicationConflicts], [Client.Promote].
//   - Access: [Client.CreateToken], [Client.Identities], [Client.Revoke].
//   - The change journal: [Client.AddConsumer], [Client.Journal], [Client.FollowJournal],
//     [Client.Ack].
//
// Package [github.com/claudefs/claudefs/admin/fsck] checks a cluster's consistency.
//
// Results encode to the JSON that "cfs admin --json" prints, and their field names are stable.
// Fields named Text, and methods that return a string, hold a message for people; do not parse it.
// Names and paths come from other machines, so escape them before you display them.
//
// # Long operations
//
// A change returns once the cluster has accepted it. With [Options].Wait it also polls until the
// work is complete, through elections and short outages. Canceling the context ends the wait, but
// not the work.
//
// # Errors
//
// Use errors.Is or cfs.KindOf to classify an error. Kind cfs.Usage means an invalid argument, and
// cfs.Denied that the certificate's role does not allow the operation.
//
// Reads are retried until [Config].Timeout. A change is never executed twice. If it fails with
// cfs.Unavailable, cfs.Timeout or cfs.Canceled, its outcome is unknown: check the cluster's state
// before you repeat it.
package admin
