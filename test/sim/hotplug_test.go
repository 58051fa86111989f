package sim

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// searchTime covers two searches for missing drives.
const searchTime = 15 * time.Second

// hotplug is a cluster with one file, and the drive that a test pulls.
type hotplug struct {
	*site
	server *testcluster.Server
	path   string
}

func simulateHotplug(t *testing.T, body func(hotplug)) {
	p := threeServers()
	p.Sites = []layout{{3, 2}}
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		h := hotplug{s, s.Servers[1], s.Servers[1].Config.Devices[0]}
		h.write("file")
		body(h)
	})
}

func (h hotplug) write(name string) {
	h.must(h.steady[0].writeFile(within(settleTimeout), cfs.RootIno, name, 0, content(1, 0, 4<<20)))
}

// inService reports whether the server uses the drive.
func (h hotplug) inService(status *admin.Status) bool {
	return slices.ContainsFunc(status.Devices, func(d admin.Device) bool {
		return d.ID == firstDevice(h.server).String() && d.Report != nil && !d.Report.Failed
	})
}

func (h hotplug) pull() *sim.Disk {
	disk := h.server.Machine.PullDevice(h.path)
	time.Sleep(2 * time.Second)
	return disk
}

func (h hotplug) awaitReturn() {
	h.t.Helper()
	h.awaitStatus(func(s *admin.Status) bool { return h.inService(s) && s.Health.State == admin.Healthy })
}

// wantOut inserts a disk, and fails unless the server leaves it alone and the status has the text.
func (h hotplug) wantOut(disk *sim.Disk, text string) {
	h.t.Helper()
	before, after := make([]byte, 1<<20), make([]byte, 1<<20)
	disk.Peek(before, 0)
	h.server.Machine.ReturnDevice(h.path, disk)
	time.Sleep(searchTime)
	disk.Peek(after, 0)
	status, err := h.Admin.Status(within(time.Minute))
	h.must(err)
	said := func(r admin.Reason) bool { return strings.Contains(r.Text+r.NextStep, text) }
	if h.inService(status) || !bytes.Equal(before, after) || text != "" && !slices.ContainsFunc(status.Health.Reasons, said) {
		h.t.Fatalf("in service: %v, unchanged: %v, want %q in %+v", h.inService(status), bytes.Equal(before, after), text, status.Health.Reasons)
	}
}

func TestReseatedDriveReturnsUntilItFlaps(t *testing.T) {
	simulateHotplug(t, func(h hotplug) {
		for _, name := range []string{"first", "second"} {
			disk := h.server.Machine.PullDevice(h.path)
			h.write(name) // These errors are not the drive's fault.
			h.server.Machine.ReturnDevice(h.path, disk)
			time.Sleep(2 * time.Second)
			h.awaitReturn()
		}
		h.wantOut(h.pull(), "vanished 3 times")
		_, err := h.Admin.AddDevice(within(time.Minute), h.server.Config.NodeID, h.path, admin.Options{})
		h.must(err)
		h.awaitReturn()
		h.checkConsistency()
		h.Servers[2].Kill() // Every stripe now needs the drive.
		if got, err := h.newMount().readFile(within(settleTimeout), cfs.RootIno, "file"); err != nil || !bytes.Equal(got, content(1, 0, 4<<20)) {
			h.t.Errorf("the file has the wrong content, error %v", err)
		}
	})
}

func TestLateDriveReturnsAndBlankOneIsNotFormatted(t *testing.T) {
	simulateHotplug(t, func(h hotplug) {
		h.server.CutPower()
		disk := h.pull()
		h.server.Config.Force = true
		h.server.Start()
		time.Sleep(noticeTime)
		h.wantOut(sim.NewDisk(sim.DiskConfig{SizeBytes: disk.SizeBytes()}), "returns by itself")
		h.server.Machine.ReturnDevice(h.path, disk)
		h.awaitReturn()
	})
}

func TestReplacedDriveStaysOut(t *testing.T) {
	simulateHotplug(t, func(h hotplug) {
		disk, spare := h.pull(), h.server.MustAddDevice()
		_, err := h.Admin.ReplaceDevice(within(time.Minute), firstDevice(h.server), spare, admin.Options{})
		h.must(err)
		// Otherwise the rebuild would end before the first search.
		defer h.server.Machine.Stall(spare, 5*time.Second)()
		h.wantOut(disk, "")
	})
}

func TestDriveWithMediaErrorsStaysOut(t *testing.T) {
	simulateHotplug(t, func(h hotplug) {
		h.server.Machine.Device(h.path).SetFaults(sim.Faults{WriteErrors: 1})
		h.write("more")
		h.awaitStatus(func(s *admin.Status) bool { return !h.inService(s) })
		time.Sleep(5 * time.Second)
		h.wantOut(h.pull(), "failed with I/O errors")
	})
}
