package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// disasters are the manual's procedures for a site that is lost or taken out of service. Each
// begins and ends with two writable, converged sites, and must keep all files of the workloads.
var disasters = map[string]func(*site){
	"planned failover":     (*site).failOverAsPlanned,
	"failover, merge":      func(s *site) { s.failOver(merge) },
	"failover, auto-merge": func(s *site) { s.failOver(autoMerge) },
	"failover, set aside":  func(s *site) { s.failOver(setAside) },
	"restore":              func(s *site) { s.goBackInTime(s.prepareRestore) },
	"recover":              func(s *site) { s.goBackInTime(s.prepareRecovery) },
}

// resolution is what becomes of the unsent changes of a former primary.
type resolution int

const (
	merge resolution = iota
	autoMerge
	setAside
)

func (s *site) peer() *site { return s.sites[1-slices.Index(s.sites, s)] }

// ok returns the status from a replication command that must succeed.
func (r *run) ok(status *admin.ReplicationStatus, err error) *admin.ReplicationStatus {
	r.t.Helper()
	r.must(err)
	return status
}

func (s *site) replication() *admin.ReplicationStatus {
	s.t.Helper()
	return s.ok(s.Admin.ReplicationStatus(within(callTimeout)))
}

func (s *site) demote() { s.ok(s.Admin.Demote(within(callTimeout))) }

func (s *site) promote(force bool) {
	s.t.Helper()
	s.ok(s.Admin.Promote(within(callTimeout), force))
}

// disconnect cuts a site off from the conduit.
func (s *site) disconnect() (heal func()) { return target{site: s}.splitSites() }

func (s *site) awaitState(want admin.ReplicationState) {
	s.t.Helper()
	s.await(fmt.Sprint("site ", s.name, " is ", want), callTimeout, func() bool { return s.replication().State == want })
}

func (s *site) wantReadOnly() {
	s.t.Helper()
	if err := s.steady[0].writeFile(within(callTimeout), cfs.RootIno, "refused", 0, nil); cfs.KindOf(err) != cfs.ReadOnly {
		s.violated("site %s should be read-only, but a create returned %v", s.name, err)
	}
}

// churn makes random changes below a directory, and commits them. It also changes policies, if the
// plan has that workload.
func (s *site) churn(dir cfs.Ino) {
	s.policyLoad.churn(s)
	for range 5 {
		s.steady[0].scrambleSome(within(callTimeout), dir, s.rng)
	}
	s.must(s.steady[0].client.SyncAll(within(callTimeout)))
}

// failOverAsPlanned must lose no closed file.
func (s *site) failOverAsPlanned() {
	standby, data := s.peer(), content(1, 0, anySize(s.rng))
	standby.demote()
	dir := s.steady[0].mkdir(cfs.RootIno, "churn")
	s.churn(dir)
	s.must(s.steady[0].writeAndClose(within(callTimeout), cfs.RootIno, "last", data))
	s.demote()
	s.drain()
	standby.promote(false)
	standby.steady[0].wantContent("last", data)
	s.wantReadOnly()
	standby.churn(dir)
	s.drain()
	s.promote(false)
}

// failOver promotes the peer while s is unreachable and has unsent changes. Then s returns.
func (s *site) failOver(how resolution) {
	standby, unsent, newer := s.peer(), content(1, 0, anySize(s.rng)), content(2, 0, anySize(s.rng))
	standby.demote()
	dir := s.steady[0].mkdir(cfs.RootIno, "churn")
	checkpoints := newRotations(s.steady[1], "failover")
	s.churn(dir)
	checkpoints.rotate()
	time.Sleep(time.Duration(s.rng.Int64N(int64(30 * time.Millisecond))))
	heal := s.disconnect()
	s.churn(dir)
	s.put("unsent", unsent)
	standby.awaitState(admin.ReplicationDisconnected)
	status := standby.replication() // A sync takes its snapshot only before its first change.
	interrupted, syncing := status.Snapshot, status.Incoming.State == "syncing"
	s.ok(standby.Admin.PromoteWith(within(callTimeout), admin.PromoteOptions{Force: syncing || interrupted != "", AutoMerge: how == autoMerge}))
	checkpoints.check(standby.steady[0])
	if how == setAside {
		s.policyLoad.willSetAside(s)
	}
	standby.churn(dir)
	standby.put("newer", newer)
	former, promoted := s.treeAt("/"), standby.treeAt("/")
	if heal(); how != autoMerge {
		s.wantHeld()
		s.wantTree("while it is held", former)
		standby.wantTree("while it is held", promoted)
		s.ok(pick(s.rng, s.sites...).Admin.ResolveHeld(within(callTimeout), how == setAside))
	}
	s.drain()
	s.steady[0].wantContent("newer", newer)
	if how != setAside {
		standby.steady[0].wantContent("unsent", unsent)
		return
	}
	for _, site := range s.sites {
		site.wantTree("after the unsent changes were set aside", promoted)
	}
	kept, err := s.findSnapshot(within(callTimeout), unsentPrefix)
	s.must(err)
	if kept == "" {
		s.violated("site %s has no snapshot of its unsent changes", s.name)
	} else if diff := former.withoutInodes().diff(s.treeAt(kept).withoutInodes()); diff != "" {
		s.violated("%s is not the former tree of site %s:%s", kept, s.name, diff)
	}
	s.wantReadOnly()
	s.promote(false)
	if interrupted != "" { // That sync never ends, so its snapshot is left to the administrator.
		_, err := standby.Admin.DeleteSnapshot(within(callTimeout), "/", interrupted)
		s.must(err)
	}
}

// wantHeld checks that both sites report held changes, and that a wait fails at once.
func (r *run) wantHeld() {
	for _, s := range r.sites {
		s.awaitState(admin.ReplicationHeld)
		start := time.Now()
		if _, err := s.Admin.WaitForReplication(within(settleTimeout), callTimeout, nil); cfs.KindOf(err) != cfs.Conflict || time.Since(start) > time.Second {
			r.violated("a wait at the held site %s returned %v after %v", s.name, err, time.Since(start))
		}
	}
	time.Sleep(2 * time.Second) // Any change that is not held arrives.
}

// goBackInTime makes s lose changes that its peer has. It must become a copy of the peer.
func (s *site) goBackInTime(prepare func() (rollBack func())) {
	writer := pick(s.rng, s.sites...)
	reader, demoted := writer.peer(), s.rng.IntN(2) == 0
	dir := writer.steady[0].mkdir(cfs.RootIno, "churn")
	writer.churn(dir)
	writer.put("deleted", content(1, 0, 100))
	if s.drain(); demoted {
		reader.demote()
	}
	rollBack := prepare()
	writer.remove("deleted")
	writer.churn(dir)
	s.drain()
	time.Sleep(pick(s.rng, 0, 15*time.Second)) // The sites drop their tombstones.
	want, heal := s.peer().treeAt("/"), s.disconnect()
	rollBack()
	s.wantReadOnly()
	heal()
	s.resumeReplication()
	s.drain()
	for _, site := range s.sites {
		site.wantTree("after site "+s.name+" went back in time", want)
	}
	if s.releaseReclaim(); demoted {
		reader.promote(false)
	}
	s.put("writable", nil)
}

// restorePoint is a backup, and the snapshots that it contains.
type restorePoint struct {
	path      string
	snapshots map[string]tree
}

// prepareRestore prefers a backup that was taken under faults, unless the hardware has changed.
func (s *site) prepareRestore() (rollBack func()) {
	if s.backup == nil || s.has("replace device") || s.has("change voters") {
		s.must(s.backUp(within(callTimeout), s.rng))
	}
	voters := s.voters()
	return func() {
		s.loseSite(func() error { return s.Restore(within(settleTimeout), s.backup.path, voters) })
		s.snapshots = maps.Clone(s.backup.snapshots)
	}
}

// prepareRecovery stops the survivor early if the site can work without it, so that it lags.
func (s *site) prepareRecovery() (rollBack func()) {
	voters := s.voters()
	if status := s.awaitHealthy(); survivesNode(status) && !s.has("replace device") {
		// The backup retains the shards that the lost commits free.
		s.must(s.backUp(within(callTimeout), s.rng))
		time.Sleep(time.Second)
		voters[0].CutPower()
	}
	return func() { s.loseSite(func() error { return s.Recover(within(settleTimeout), voters) }) }
}

// voters returns the voters in random order.
func (s *site) voters() (list []*testcluster.Server) {
	for _, n := range s.awaitHealthy().Nodes {
		if n.Voter {
			list = slices.Insert(list, s.rng.IntN(len(list)+1), s.Servers[n.ID-1])
		}
	}
	return list
}

// loseSite cuts the power of all servers and clients, calls rebuild, and mounts again.
func (s *site) loseSite(rebuild func() error) {
	for _, v := range s.Servers {
		v.CutPower()
	}
	for _, m := range s.mounts {
		m.crash(m.machine.CutPower)
	}
	s.policyModel.rollingBack(s)
	s.must(rebuild())
	s.mounts, s.steady, s.rolledBack = nil, nil, true
	s.mountAll()
}

// releaseReclaim is the last step of a restore or a recovery.
func (s *site) releaseReclaim() {
	_, err := fsck.Run(within(settleTimeout), s.Admin, fsck.Options{Wait: time.Second})
	s.must(err)
}
