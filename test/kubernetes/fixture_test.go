package kubernetes

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// driver runs the three programs of cfs-csi without Kubernetes.
type driver struct {
	csi.ControllerClient
	csi.NodeClient
	t       *testing.T
	cluster *cluster.Cluster
	dir     string
	binary  string // of the programs that start next

	controllerToken, nodeToken string
	controller, plugin, mounts *exec.Cmd
	abortAfter                 string   // their --abort-after, or empty
	ready                      string   // the file of the latest mounts
	servers                    []string // of the mounts that start next
}

// inNamespaces builds the driver while the test still has a network.
func inNamespaces(t *testing.T) bool {
	testkit.Build(t, "cfs-csi")
	return harness.InNamespaces(t)
}

func startDriver(t *testing.T, mountFlags ...string) *driver {
	return startDriverOf(t, testkit.Build(t, "cfs-csi"), mountFlags...)
}

func startDriverOf(t *testing.T, binary string, mountFlags ...string) *driver {
	d := &driver{t: t, binary: binary, dir: harness.TempDir(t)}
	d.cluster, d.controllerToken, d.nodeToken = startCluster(t)
	d.servers = d.cluster.Addrs()
	t.Cleanup(func() {
		mounts, _ := mountinfo.Read()
		for _, m := range mounts {
			if strings.HasPrefix(m.Point, d.dir+"/") {
				must(t, unix.Unmount(m.Point, unix.MNT_FORCE|unix.MNT_DETACH))
			}
		}
		if t.Failed() {
			t.Log(cluster.Tail(d.path("log"), 40))
		}
	})
	d.startController()
	d.startPlugin()
	d.startMounts(mountFlags...)
	d.ControllerClient, d.NodeClient = csi.NewControllerClient(d.dial("controller.sock")), csi.NewNodeClient(d.dial("node.sock"))
	return d
}

func (d *driver) path(names ...string) string { return filepath.Join(d.dir, filepath.Join(names...)) }

func (d *driver) start(args ...string) *exec.Cmd {
	log, err := os.OpenFile(d.path("log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(d.t, err)
	defer log.Close()
	cmd := exec.Command(d.binary, args...)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	must(d.t, cmd.Start())
	d.t.Cleanup(func() { stop(cmd, syscall.SIGTERM) })
	return cmd
}

func stop(cmd *exec.Cmd, signal syscall.Signal) error {
	return errors.Join(cmd.Process.Signal(signal), cmd.Wait())
}

func (d *driver) startController(flags ...string) {
	d.controller = d.start(append([]string{
		"controller", "--socket", d.path("controller.sock"), "--class", class + "=" + classDir,
		"--server", strings.Join(d.cluster.Addrs(), ","), "--token", d.controllerToken, "--identity-dir", d.path("admin"),
	}, flags...)...)
}

func (d *driver) startPlugin(flags ...string) {
	d.plugin = d.start(append([]string{"node", "--socket", d.path("node.sock"), "--node-name=node1", "--mount-dir", d.path("mounts")}, flags...)...)
}

// replaceMounts starts a supervisor, and stops the previous one when the new one is ready.
func (d *driver) replaceMounts(flags ...string) {
	old := d.mounts
	d.startMounts(flags...)
	must(d.t, stop(old, syscall.SIGTERM))
}

func (d *driver) startMounts(flags ...string) { d.awaitFile(d.launchMounts(d.nodeToken, flags...)) }

// launchMounts starts a supervisor with further flags of "cfs mount", and returns its ready file.
func (d *driver) launchMounts(token string, flags ...string) string {
	ready := filepath.Join(d.t.TempDir(), "ready")
	d.ready = ready
	args := []string{"mount", class, "--mount-dir", d.path("mounts"), "--ready-file", ready}
	if d.abortAfter != "" {
		args = append(args, "--abort-after", d.abortAfter)
	}
	d.mounts = d.start(slices.Concat(args, []string{
		"--", "--path", classDir, "--recovery-dir", d.path("recovery"),
		"--server", strings.Join(d.servers, ","), "--token", token, "--identity-dir", d.path("identity"),
	}, flags)...)
	return ready
}

// logged reports whether the driver's log matches a regular expression.
func (d *driver) logged(pattern string) bool {
	log, err := os.ReadFile(d.path("log"))
	must(d.t, err)
	return regexp.MustCompile(pattern).Match(log)
}

func (d *driver) awaitLog(pattern string) {
	d.t.Helper()
	testkit.Eventually(d.t, "the log has "+pattern, func() bool { return d.logged(pattern) })
}

func (d *driver) awaitFile(name string) {
	testkit.Eventually(d.t, name+" exists", func() bool { return unix.Access(name, 0) == nil })
}

func (d *driver) daemon() int { return d.daemonOf(class) }

// daemonOf returns the daemon of a generation, such as "claudefs.1".
func (d *driver) daemonOf(generation string) int {
	return onlyProcess(d.t, "mount", d.path("mounts", generation), "--foreground")
}

// mountAt returns the mount at d.path(names...), which is zero if there is none.
func (d *driver) mountAt(names ...string) mountinfo.Mount {
	m, _, err := mountinfo.At(d.path(names...))
	must(d.t, err)
	return m
}

func (d *driver) dial(socket string) *grpc.ClientConn {
	d.awaitFile(d.path(socket))
	conn, err := grpc.NewClient("unix:"+d.path(socket), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	must(d.t, err)
	d.t.Cleanup(func() { conn.Close() })
	return conn
}

func capability() *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}
}

// createRequest asks for a volume. The source is the ID of a volume or snapshot, or empty.
func createRequest(name string, size int64, source string) *csi.CreateVolumeRequest {
	req := &csi.CreateVolumeRequest{
		Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: size},
		VolumeCapabilities: []*csi.VolumeCapability{capability()}, Parameters: map[string]string{"class": class},
	}
	if strings.Contains(source, "@") {
		from := &csi.VolumeContentSource_SnapshotSource{SnapshotId: source}
		req.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: from}}
	} else if source != "" {
		from := &csi.VolumeContentSource_VolumeSource{VolumeId: source}
		req.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: from}}
	}
	return req
}

// create repeats a request that is in progress, as the sidecar does, and returns the volume's ID.
func (d *driver) create(name string, size int64, source string) string {
	d.t.Helper()
	for {
		resp, err := d.CreateVolume(d.t.Context(), createRequest(name, size, source))
		if status.Code(err) != codes.Aborted {
			must(d.t, err)
			return resp.Volume.VolumeId
		}
	}
}

func (d *driver) delete(id string) error {
	_, err := d.DeleteVolume(d.t.Context(), &csi.DeleteVolumeRequest{VolumeId: id})
	return err
}

// publish mounts a volume at d.path(target).
func (d *driver) publish(id, target string, options ...string) error {
	req := &csi.NodePublishVolumeRequest{VolumeId: id, TargetPath: d.path(target), VolumeCapability: capability()}
	req.VolumeCapability.GetMount().MountFlags = options
	_, err := d.NodePublishVolume(d.t.Context(), req)
	return err
}

func (d *driver) unpublish(id, target string) error {
	_, err := d.NodeUnpublishVolume(d.t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: d.path(target)})
	return err
}

func wantCode(t *testing.T, err error, want codes.Code) {
	t.Helper()
	if status.Code(err) != want {
		t.Errorf("got %v, want the code %v", err, want)
	}
}
