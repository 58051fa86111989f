package sim

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	stripelayout "github.com/claudefs/claudefs/internal/layout"
)

const (
	// noticeTime is how long a fault may last before the status must show it.
	noticeTime = 12 * time.Second
	// progressTime is how long a write and a read may take after that.
	progressTime = 30 * time.Second
)

// settle waits until every mount has committed, every site is healthy, and replication is idle.
func (r *run) settle() {
	for _, s := range r.sites {
		for _, v := range s.Servers {
			_, err := v.Node(within(settleTimeout))
			r.must(errors.Join(err, v.Err()))
		}
		if r.has("fill") {
			s.releaseSpace()
		}
		for _, m := range s.steady {
			if err := m.client.SyncAll(within(settleTimeout)); err != nil {
				r.violated("%s lost changes that it had accepted: %v", m.name, err)
			}
		}
		_ = s.fragile.Load().client.SyncAll(within(settleTimeout)) // It may have lost changes.
		if r.conduit != nil {
			s.resumeReplication()
		}
	}
	for _, s := range r.sites {
		s.awaitHealthy()
	}
	r.drain()
}

func (s *site) resumeReplication() {
	s.ok(s.Admin.ResumeReplication(within(settleTimeout), s.has("clock jump") || s.Lasting == "clock jump"))
}

func (s *site) awaitHealthy() *admin.Status {
	start := time.Now()
	status, err := s.Await(within(settleTimeout), func(status *admin.Status) bool {
		switch {
		case !strings.Contains(fmt.Sprint(status.Health.Problems), "is draining"):
		case waitsForBackups(status):
			s.allow(backupsDeleted)
			s.removeBackups(within(callTimeout))
		case time.Since(start) > settleTimeout/3 && s.Servers[0].Config.RestripeBytesPerSecond == 0:
			s.allow(restriperEnabled)
			s.restartEach(enableRestriper)
		}
		if s.rolledBack {
			s.resumeReclaim(status)
		}
		return status.Health.State == admin.Healthy && status.Health.FillingSlots == 0
	})
	s.must(err)
	return status
}

// resumeReclaim approves a reclaim that has stopped at the data that a restore or a recovery lost.
func (s *site) resumeReclaim(status *admin.Status) {
	for _, d := range status.Devices {
		if strings.Contains(strings.Join(status.Health.Problems, "\n"), "reclaim stopped on device "+d.ID+":") {
			s.allow(reclaimApproved)
			_, err := s.Admin.ResumeReclaim(within(callTimeout), cfs.MakeDeviceID(d.Node, d.Slot))
			s.world.Log.Info("COMMAND reclaim", "device", d.ID, "err", err)
		}
	}
}

// drain waits until each site has applied the changes of the other.
func (r *run) drain() {
	r.t.Helper()
	if r.conduit == nil {
		return
	}
	start := r.policyModel.now()
	for _, s := range r.sites {
		_, err := s.Admin.WaitForReplication(within(2*settleTimeout), settleTimeout, func(admin.Progress) {})
		r.must(err)
	}
	r.policyModel.drained(start)
}

// checkSessions checks that no client lost its session or its leases without being cut off, and
// that none lost a change without a conflict.
func (s *site) checkSessions() {
	for _, m := range s.steady {
		if m.interrupted() {
			s.violated("%s lost its session although it could reach the cluster", m.name)
		}
		if m.losses.absences.Load() > 0 && len(s.Faults) > 0 { // A scenario may cut it off.
			s.violated("%s was absent although it could reach the cluster", m.name)
		}
	}
	for _, m := range s.mounts {
		m.checkLosses()
	}
}

// checkTrees checks that mounts with warm caches, at both sites, see the same as a new one, and
// that the sites agree on their policies.
func (r *run) checkTrees() {
	fresh := r.sites[0].newMount()
	want, err := fresh.readTree(within(settleTimeout), "/")
	r.must(err)
	for _, s := range r.sites {
		m := s.anyMount(r.rng)
		got, err := m.readTree(within(settleTimeout), "/")
		r.must(err)
		if diff := want.diff(got); diff != "" {
			r.violated("%s and %s see different trees:%s", fresh.name, m.name, diff)
		}
	}
	r.checkPolicies()
}

// survivesNode reports whether the status promises service after the loss of any server.
func survivesNode(status *admin.Status) bool {
	voters := 0
	for _, n := range status.Nodes {
		if n.Voter {
			voters++
		}
	}
	return voters >= 3 && status.Layout.SurvivesNodes > 0
}

// checkLastingFault checks that one fault, however long, neither stops work nor goes unreported.
// It reports whether the fault applies to the site.
func (s *site) checkLastingFault(name string) bool {
	f, status := faults[name], s.awaitHealthy()
	if s.has("change voters") && survivesNode(status) {
		// A site with two voters has a third for a moment, while one of them is being replaced.
		time.Sleep(noticeTime)
		status = s.awaitHealthy()
	}
	t := s.aim(f, s.rng)
	if f.maxLength > 0 || !survivesNode(status) || !status.Nodes[t.server.Config.NodeID-1].Voter {
		return false
	}
	heal := f.inject(t)
	if heal == nil {
		return false
	}
	defer heal()
	s.world.Log.Info("lasting fault", "fault", name, "server", t.server.String())
	time.Sleep(noticeTime)
	writer := s.fragile.Load()
	if name == "isolated client" {
		writer = s.steady[0]
	}
	var missed cfs.NodeID
	if name == "client misses a server" {
		missed = t.server.Config.NodeID
	}
	var err error
	if !s.belowMinimum(missed) {
		err = probe(writer, s.steady[1])
	}
	// A fault that waits for a sync may have struck only during the probe.
	if s.belowMinimum(missed) {
		s.allow(progressUnchecked)
	} else if err != nil {
		s.violated("no progress during %q of %s: %v", name, t.server, err)
	}
	if f.degrades {
		// A replacement that was under way may have ended the server's time as a voter.
		status, err := s.Admin.Status(within(callTimeout))
		if err == nil && status.Health.State == admin.Healthy && status.Nodes[t.server.Config.NodeID-1].Voter {
			s.violated("the status is healthy during %q of %s", name, t.server)
		}
	}
	return true
}

// checkLimits checks that input above a limit is refused at once, and not accepted for write-back.
func (m *mount) checkLimits() {
	ctx := within(time.Second)
	want := func(what string, err error, kind cfs.Kind) {
		if cfs.KindOf(err) != kind {
			m.site.violated("%s: %s above the limit: got %v, want %v", m.name, what, err, kind)
		}
	}
	_, err := m.Mkdir(ctx, root, cfs.RootIno, strings.Repeat("n", cfs.MaxName+1), 0o755)
	want("a name", err, cfs.NameTooLong)
	err = m.Symlink(ctx, root, cfs.RootIno, "oversized", strings.Repeat("t", cfs.MaxSymlink+1))
	want("a link target", err, cfs.NameTooLong)
	err = m.SetXattr(ctx, root, cfs.RootIno, "user.oversized", make([]byte, cfs.MaxXattrValue+1), 0)
	want("an extended attribute", err, cfs.TooBig)
}

// belowMinimum reports whether writes wait by design, because the remaining servers cannot provide
// the minimum redundancy. An added device has raised that, or the site has kept that of level 1.
// missed is a server that is up, but that the writer cannot reach, or 0.
func (s *site) belowMinimum(missed cfs.NodeID) bool {
	status, err := s.Admin.Status(within(callTimeout))
	if err != nil || len(status.Devices) <= len(s.Servers)*s.Options.Devices && s.Level != cfs.LevelBase {
		return false
	}
	if blocked := status.Layout.Current == ""; blocked || missed == 0 {
		return blocked
	}
	setting, err := s.Admin.Redundancy(within(callTimeout))
	s.must(err)
	minimum, _, err := stripelayout.ParseRedundancy(setting.Minimum)
	s.must(err)
	var reachable []cfs.DeviceID
	for _, d := range status.Devices {
		if d.Node != missed && d.State == cfs.StateUp.String() && !d.Draining {
			reachable = append(reachable, cfs.MakeDeviceID(d.Node, d.Slot))
		}
	}
	return !stripelayout.Best(reachable, minimum).OK()
}

// probe writes a stripe on one mount and reads it on another.
func probe(writer, reader *mount) error {
	ctx, name, data := within(progressTime), fmt.Sprint("probe-", time.Now().UnixNano()), content(0, 0, 300<<10)
	if err := writer.writeFile(ctx, cfs.RootIno, name, 0, data); err != nil {
		return err
	}
	got, err := reader.readFile(ctx, cfs.RootIno, name)
	if err == nil && !bytes.Equal(got, data) {
		return errWrongContent
	}
	return err
}

// checkConsistency scrubs the device that may be damaged, unless it has been replaced. It then runs
// fsck, which also compares the replicas.
func (s *site) checkConsistency() {
	_, err := s.Admin.Scrub(within(settleTimeout), firstDevice(s.weakServer), admin.Options{Wait: true})
	s.world.Log.Info("COMMAND scrub", "at", s.name, "err", err)
	// Until the sessions of crashed clients have ended, any pass can make reclaim need approval.
	for end := time.Now().Add(2 * sessionLimit); s.rolledBack && time.Now().Before(end); {
		report, err := fsck.Run(within(settleTimeout), s.Admin, fsck.Options{Wait: time.Second})
		s.must(err)
		if s.awaitHealthy(); report.Err() == nil {
			break
		}
		time.Sleep(5 * time.Second)
	}
	report, err := fsck.Run(within(2*settleTimeout), s.Admin, fsck.Options{Wait: settleTimeout})
	if s.must(err); report.Err() != nil {
		s.violated("fsck of site %s: %v: %+v", s.name, report.Err(), report.Faults)
	}
}

// loseWhatLayoutAllows takes a server away if a healthy status promises to survive that.
func (s *site) loseWhatLayoutAllows() (restart func()) {
	if !survivesNode(s.awaitHealthy()) {
		return func() {}
	}
	v := pick(s.rng, s.Servers...)
	s.world.Log.Info("FAULT final loss of " + v.String())
	v.Kill()
	return v.Start
}

// wantHealth checks the state of the site, and that a reason contains the text.
func (s *site) wantHealth(state admin.HealthState, text string) {
	s.t.Helper()
	status, err := s.Admin.Status(within(callTimeout))
	if s.must(err); status.Health.State != state || !strings.Contains(fmt.Sprint(status.Health.Reasons), text) {
		s.violated("the status is %s with %v, want %s with %q", status.Health.State, status.Health.Reasons, state, text)
	}
}

// wantContent checks a file in the root directory.
func (m *mount) wantContent(name string, want []byte) {
	m.site.t.Helper()
	if got, err := m.readFile(within(settleTimeout), cfs.RootIno, name); err != nil || !bytes.Equal(got, want) {
		m.site.violated("%s: %s has %d bytes that are not the %d expected: %v", m.name, name, len(got), len(want), err)
	}
}
