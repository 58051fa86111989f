package kubernetes

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// This file has the steps of TestKubernetes that change the installation.

// firstChart is the first release with a chart.
const firstChart = "0.3.0"

func buildReleasedImage(t *testing.T, r release.Release) {
	programs := filepath.Dir(r.Build(t, "cfs-csi", "cfs"))
	busybox := strings.TrimSpace(harness.Output(t, "find", filepath.Join(*depsDir, "debian"), "-type", "f", "-path", "*/bin/busybox"))
	harness.Output(t, "env", "PROGRAMS="+programs, "BUSYBOX="+busybox,
		filepath.Join(testkit.Root(t), "hack/image.sh"), filepath.Join(*depsDir, "images/released.tar"), releasedImage)
}

func releasedChart(t *testing.T, r release.Release) string {
	dir := t.TempDir()
	harness.Output(t, "git", "-C", testkit.Root(t), "archive", "-o", dir+"/chart.tar", r.Commit, "packaging/helm")
	harness.Output(t, "tar", "-C", dir, "-xf", dir+"/chart.tar")
	return filepath.Join(dir, "packaging/helm/claudefs")
}

// startSites does not pair the sites, so that replication does not affect the measurements.
func startSites(t *testing.T) *harness.TwoSites {
	dir := filepath.Join(harness.TempDir(t), "c")
	a, b := harness.SiteSpec(t, dir, 3), harness.SiteSpec(t, dir, 2)
	a.TLS, b.TLS = true, true
	return harness.StartSitesWith(t, a, b)
}

func awaitOnlyMount(t *testing.T, point string) {
	t.Helper()
	var mounts string
	testkit.EventuallyWithin(t, 4*time.Minute, "the node has only the mount "+point, func() bool {
		out, _ := exec.Command("findmnt", "-rno", "TARGET", "-t", "fuse.cfs").Output()
		mounts = strings.TrimSpace(string(out))
		return mounts == point
	}, func() string { return mounts })
}

func wantLocked(t *testing.T, locked *os.File) {
	t.Helper()
	_, err := locked.WriteString("x")
	must(t, cmp.Or(err, locked.Sync()))
	other := posixcheck.Open(t, locked.Name(), os.O_RDWR, 0)
	defer other.Close()
	posixcheck.WantErrno(t, "a second lock", unix.Flock(int(other.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

func checkUpgradeFromRelease(t *testing.T, data string) {
	locked, old := openLocked(t, data+"/released"), daemon(t)
	defer locked.Close()
	helm(t, "--set", "image="+image, "--set", "metrics.pluginPort=9810")
	awaitRollout(t)
	if daemon(t) == old {
		t.Fatal("the upgrade has not replaced the daemon")
	}
	wantLocked(t, locked)
	harness.WantText(t, scrapeMetrics(t, "tcp", "127.0.0.1:9810"),
		`claudefs_csi_mount_current{class="claudefs",generation="0"} 1`, `claudefs_csi_mount_volumes{class="claudefs",generation="0"} 1`)
}

// checkControllerSecrets enrols the controller again, at first with a wrong token.
func checkControllerSecrets(t *testing.T, c *cluster.Cluster, wrongToken string) {
	kubectl(t, "create secret generic -n claudefs identity")
	helm(t, "--set", "controllerIdentitySecret=identity", "--set", "controllerToken="+wrongToken)
	testkit.EventuallyWithin(t, 2*time.Minute, "the controller has refused its token", func() bool {
		return strings.Contains(kubectl(t, "get pods -n claudefs -l app=claudefs-controller -o yaml"), "exitCode: 1")
	})
	kubectl(t, "create secret generic -n claudefs admin --from-literal=token="+newToken(t, c, "--role", "admin"))
	// Two replicas share the token, and for once the node.
	helm(t, "-f", writeYAML(t, `
controllerToken: ""
controllerTokenSecret: admin
controllerReplicas: 2
controllerPod: {affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: none, labelSelector: {}}]}}}`))
	awaitRollout(t)
	createClaim(t, "elected", "1Mi", "")
	await(t, "pvc/elected", ".status.phase", "Bound")
	harness.WantText(t, kubectl(t, "get leases -n claudefs -o name"), "/csi-claudefs-io", "resizer", "snapshotter")
	helm(t, "--set", "controllerReplicas=1", "--set", "metrics.controllerPort=9811")
	awaitRollout(t)
	harness.WantText(t, scrapeMetrics(t, "tcp", "127.0.0.1:9811"), "claudefs_build_info")
}

func checkNewGrant(t *testing.T, c *cluster.Cluster, data string) {
	locked := openLocked(t, data+"/grant")
	harness.Admin(t, c, "grant", "create", "next", "--rw", classDir)
	kubectl(t, "create secret generic -n claudefs next --from-literal=token="+newToken(t, c, "--grant", "next"))
	helm(t, "-f", writeYAML(t, "classes: [{name: %s, path: %s, tokenSecret: next, cacheDir: /var/lib/cache}]", class, classDir))
	awaitRollout(t)
	wantLocked(t, locked)
	must(t, locked.Close())
	startPod(t, "next", "work")
	harness.WantText(t, inPod(t, "worker", "grep /data /proc/mounts"), "noatime")
	inPod(t, "next", "! grep /data /proc/mounts | grep noatime")

	kubectl(t, "delete --timeout=2m pods --field-selector=metadata.name!=next")
	testkit.Eventually(t, "the old mount is removed", func() bool { return unix.Access(classPoint, 0) == unix.ENOENT })
	harness.Admin(t, c, "grant", "remove", "k8s")
	inPod(t, "next", "printf replicated >moved; sync moved")
}

func checkFailover(t *testing.T, sites *harness.TwoSites) {
	// Site B would leave the trash of site A alone.
	kubectl(t, "delete --timeout=2m volumesnapshots --all")
	testkit.Eventually(t, "the trash is empty", func() bool { return !strings.Contains(harness.Admin(t, sites.A, "volume", "list"), ".csi-trash") })
	must(t, sites.Pair(t.Context()))
	sites.MustDrain()
	must(t, sites.A.KillAll())
	await(t, "-n claudefs daemonset/claudefs-mounts", ".status.numberReady", "0")
	kubectl(t, "delete --timeout=2m pod/next")
	if restarts := kubectl(t, "get pods -n claudefs -l app!=claudefs-controller -o jsonpath={..restartCount}"); strings.Trim(restarts, "0 ") != "" {
		t.Errorf("the outage has restarted containers: %s", restarts)
	}

	sites.ReplicationCommand(sites.B, "promote")
	helm(t, "-f", writeYAML(t, `
servers: [%s]
controllerToken: %s
controllerTokenSecret: ""
classes: [{name: %s, path: %s, token: %s, cacheDir: /var/lib/cache}]`,
		strings.Join(sites.B.Addrs(), ", "), newToken(t, sites.B, "--role", "admin"), class, classDir, newToken(t, sites.B, "--grant", "next")))
	awaitRollout(t)
	startPod(t, "moved", "work")
	harness.WantText(t, inPod(t, "moved", "cat moved; touch written; sync written"), "replicated")
	createClaim(t, "after", "1Mi", "")
	await(t, "pvc/after", ".status.phase", "Bound")
}
