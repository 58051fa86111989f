package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

var (
	depsDir  = flag.String("kubernetes.deps", "", "directory from hack/kubernetes-deps.sh")
	upgrades = flag.Int("kubernetes.upgrades", 10, "number of upgrades under load")
)

func TestKubernetes(t *testing.T) {
	if *depsDir == "" {
		t.Skip(`"make kubernetes" runs it`)
	}
	release.Since(t, firstChart, testKubernetesFrom)
}

// testKubernetesFrom installs a release on a new node, upgrades it to this tree, and tests that.
func testKubernetesFrom(t *testing.T, r release.Release) {
	if os.Getenv(harness.StageEnv) != "node" {
		testkit.NeedFUSE(t)
		testkit.Build(t, "cfs-conduit")
		buildReleasedImage(t, r)
		script := filepath.Join(testkit.Root(t), "hack/kubernetes-node.sh")
		must(t, harness.StageCommand(t, "node", script, *depsDir, harness.TempDir(t)).Run())
		return
	}
	sites := startSites(t)
	c := sites.A
	controllerToken, nodeToken := createClass(t, c)
	defer func() {
		if t.Failed() {
			logPods(t)
		}
	}()
	kubectl(t, "wait --timeout=2m --for=create node/node1")
	helmWith(t, releasedChart(t, r), "-f", writeYAML(t, `
image: %s
servers: [%s]
controllerToken: %s
classes:
  - {name: %s, path: %s, token: %s, cacheDir: /var/lib/cache, options: [noatime]}
sidecars: {provisioner: "localhost/provisioner:test", resizer: "localhost/resizer:test", snapshotter: "localhost/snapshotter:test"}`,
		releasedImage, strings.Join(c.Addrs(), ", "), controllerToken, class, classDir, nodeToken))
	awaitRollout(t)
	createClaim(t, "work", "4Gi", "")
	data := startPod(t, "worker", "work")

	checkUpgradeFromRelease(t, data)
	t.Run("values", checkValues)
	t.Run("secrets", func(t *testing.T) { checkControllerSecrets(t, c, nodeToken) })
	t.Run("claims", checkClaims)
	t.Run("static", checkStaticClaim)
	t.Run("rates", checkRates)
	t.Run("upgrades", func(t *testing.T) { checkUpgrades(t, data) })
	t.Run("crashes", func(t *testing.T) { checkCrashes(t, data) })
	t.Run("grant", func(t *testing.T) { checkNewGrant(t, c, data) })
	t.Run("failover", func(t *testing.T) { checkFailover(t, sites) })

	kubectl(t, "delete --timeout=2m pods,pvc,volumesnapshots --all")
	awaitNoVolumes(t, sites.B)
	testkit.Eventually(t, "Kubernetes has no volumes", func() bool { return kubectl(t, "get pv,volumesnapshotcontents -o name") == "" })
	awaitOnlyMount(t, classPoint+".2")
}

func daemon(t *testing.T) int { return onlyProcess(t, "mount", classPoint, "--foreground") }

func checkValues(t *testing.T) {
	for field, second := range map[string]string{"name": "name: a, path: /b", "path": "name: b, path: /a/", "cacheDir": "name: b, path: /b, cacheDir: /ssd"} {
		values := writeYAML(t, "image: i\nservers: [s]\ntls: false\nclasses: [{name: a, path: /a, cacheDir: /ssd}, {%s}]", second)
		out, _ := exec.Command("helm", "template", chart(t), "-f", values).CombinedOutput()
		harness.WantText(t, string(out), "two classes have the "+field)
	}
	values := writeYAML(t, "image: i\nservers: [s]\ntls: false\nclasses: [{name: a, path: /a}]\nupdateStrategy: {mounts: {type: OnDelete}}")
	harness.WantText(t, harness.Output(t, "helm", "template", chart(t), "-f", values), `{"type":"OnDelete"}`, `{"maxUnavailable":"10%"}`)
	for field, want := range map[string]string{
		"commitOnClose: true": "--commit-on-close=true", "commitOnClose: false": "--commit-on-close=false", "options: []": "",
	} {
		values := writeYAML(t, "image: i\nservers: [s]\ntls: false\nclasses: [{name: a, path: /a, %s}]", field)
		out := harness.Output(t, "helm", "template", chart(t), "-f", values)
		if got := regexp.MustCompile(`--commit-on-close\S*`).FindString(out); got != want {
			t.Errorf("with %s, the mount gets the flag %q, want %q", field, got, want)
		}
	}
	values = writeYAML(t, "image: i\nservers: [s]\ntls: false\nclasses: [{name: a, path: /a}, {name: b, path: /b, openClaims: true}]")
	out := harness.Output(t, "helm", "template", chart(t), "-f", values)
	if got := regexp.MustCompile(`--open-claims\S*`).FindAllString(out, -1); !slices.Equal(got, []string{"--open-claims=b"}) {
		t.Errorf("the controller gets the flags %q, want one for the class b", got)
	}
}

func checkClaims(t *testing.T) {
	const fill = "dd if=/dev/urandom of=f bs=1M count=40 2>&1"
	createClaim(t, "source", "32Mi", "")
	startPod(t, "source", "source")
	volume := filepath.Join(classPoint, kubectl(t, "get pvc/source -o jsonpath={.spec.volumeName}"))
	harness.WantText(t, claimRecord(t, volume), `"namespace":"default","claim":"source"`)
	harness.WantText(t, harness.Output(t, "stat", "-c", "mode %a", volume), "mode 700")
	harness.WantText(t, inPod(t, "source", "grep ' /data ' /proc/mounts"), "nosuid", "nodev")
	status := harness.Output(t, "cat", fmt.Sprintf("/proc/%d/status", onlyProcess(t, "/bin/cfs-csi", "controller")))
	harness.WantText(t, status, "NoNewPrivs:\t1", "CapBnd:\t0000000000000000")
	harness.WantText(t, inPod(t, "source", "df -k .; "+fill+" || stat -c %u:%g f"), " 32768 ", "quota exceeded", "1000:2000")
	kubectl(t, `patch pvc/source -p {"spec":{"resources":{"requests":{"storage":"128Mi"}}}}`)
	await(t, "pvc/source", ".status.capacity.storage", "128Mi")
	inPod(t, "source", fill+"; md5sum f >sum")
	create(t, `
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: first}
spec: {source: {persistentVolumeClaimName: source}}`)
	await(t, "volumesnapshot/first", ".status.readyToUse", "true")
	kubectl(t, "delete --timeout=2m pod/source pvc/source")

	createClaim(t, "restored", "128Mi", "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: first}")
	createClaim(t, "clone", "128Mi", "dataSource: {kind: PersistentVolumeClaim, name: restored}")
	startPod(t, "clone", "clone")
	harness.WantText(t, inPod(t, "clone", "md5sum -c sum"), "f: OK")
	if log := kubectl(t, "logs -n claudefs deployment/claudefs-controller --all-containers"); strings.Contains(log, "forbidden") {
		t.Errorf("a sidecar lacks a permission:\n%s", log)
	}
}

func checkStaticClaim(t *testing.T) {
	harness.Shell(t, classPoint, "mkdir set && printf kept >set/f")
	create(t, `
apiVersion: v1
kind: PersistentVolume
metadata: {name: set, annotations: {pv.kubernetes.io/provisioned-by: csi.claudefs.io}}
spec:
  storageClassName: %s
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  persistentVolumeReclaimPolicy: Delete
  mountOptions: [ro]
  csi: {driver: csi.claudefs.io, volumeHandle: "%[1]s:/set"}`, class)
	createClaim(t, "set", "1Gi", "volumeName: set")
	startPod(t, "reader", "set")
	harness.WantText(t, inPod(t, "reader", "cat f; ! touch g 2>&1"), "kept", "Read-only")
	kubectl(t, "delete --timeout=2m pod/reader pvc/set")
	kubectl(t, "wait --timeout=2m --for=delete pv/set")
	harness.WantContent(t, classPoint+"/set/f", []byte("kept"))
}

// checkRates runs the same commands in a pod and in the node's mount of its claim, alternately.
func checkRates(t *testing.T) {
	doctor := harness.Output(t, harness.Binary(t), "doctor", classPoint)
	if regexp.MustCompile(`\s(passthrough|readahead) +off`).MatchString(doctor) || !strings.Contains(doctor, "readahead") {
		t.Errorf("the mount lacks a fast path:\n%s", doctor)
	}
	dir := filepath.Join(classPoint, kubectl(t, "get pvc/work -o jsonpath={.spec.volumeName}"), "data")
	seconds := func(out string) float64 {
		var start, end float64
		_, err := fmt.Sscan(out, &start, &end)
		must(t, err)
		return end - start
	}
	for _, job := range []struct{ name, script string }{
		{"write", "dd if=/dev/zero of=big bs=1M count=64 conv=fsync"},
		{"cached read", "for i in $(seq 20); do dd if=big of=/dev/null bs=1M; done"},
		{"create and unlink", "mkdir d; for i in $(seq 500); do echo >d/$i; done; rm -r d"},
	} {
		script := "read start _ </proc/uptime; { " + job.script + "; } 2>/dev/null; read end _ </proc/uptime; echo $start $end"
		inPod(t, "worker", script)
		var ratios []float64
		for range 7 {
			onNode := seconds(harness.Output(t, "busybox", "sh", "-ec", "cd "+dir+"; "+script))
			ratios = append(ratios, onNode/seconds(inPod(t, "worker", script)))
		}
		report(t, "%s: a pod has %.2f of the mount's rate, the median of %.2f", job.name, median(ratios), ratios)
	}
}

func openLocked(t *testing.T, file string) *os.File {
	f := posixcheck.Open(t, file, os.O_RDWR|os.O_CREATE, 0o644)
	must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
	return f
}

func checkUpgrades(t *testing.T, data string) {
	locked := openLocked(t, data+"/lock")
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	load.Go(func() {
		ops, failure := fsx.Run(ctx, fsx.Config{Seed: harness.NewSeed(t), Ops: fsx.All, Duration: time.Hour, Paths: []string{data + "/fsx"}})
		if t.Logf("fsx: %d operations", ops); ops == 0 || failure != nil && !errors.Is(failure, context.Canceled) {
			t.Errorf("fsx: %v", failure)
		}
	})
	for i := range *upgrades {
		old, tag := daemon(t), fmt.Sprint(image, i)
		if i == 0 { // This image has no driver.
			helm(t, "--set", "image=localhost/pause:test")
			testkit.Eventually(t, "the new pod has failed", func() bool {
				return strings.Contains(kubectl(t, "get pods -n claudefs -l app=claudefs-mounts -o yaml"), "exitCode: 1")
			})
		} else if i%3 == 1 {
			must(t, unix.Kill(onlyProcess(t, "/bin/cfs-csi", "node"), unix.SIGKILL))
		}
		harness.Output(t, "ctr", "-n", "k8s.io", "images", "tag", image, tag)
		helm(t, "--set", "image="+tag)
		awaitRollout(t)
		if daemon(t) == old {
			t.Fatal("the upgrade has not replaced the daemon")
		}
		wantLocked(t, locked)
	}
}

func checkCrashes(t *testing.T, data string) {
	startPod(t, "job", "work")
	inPod(t, "job", "printf done >result")
	kubectl(t, "delete --timeout=2m pod/job")
	for _, crash := range []struct {
		name string
		run  func()
	}{
		{"SIGKILL of the daemon", func() { must(t, unix.Kill(daemon(t), unix.SIGKILL)) }},
		{"SIGKILL of its container", func() { must(t, unix.Kill(onlyProcess(t, "/bin/cfs-csi", "mount"), unix.SIGKILL)) }},
		{"deletion of its pod", func() { kubectl(t, "delete pod -n claudefs -l app=claudefs-mounts --wait=false") }},
		{"deletion of both pods", func() { kubectl(t, "delete pod -n claudefs -l app!=claudefs-controller --wait=false") }},
	} {
		locked := openLocked(t, filepath.Join(data, crash.name))
		old, start := daemon(t), time.Now()
		crash.run()
		testkit.Eventually(t, "the daemon has exited", func() bool { return unix.Kill(old, 0) != nil })
		awaitContent(t, data+"/result", "done")
		report(t, "read %v after %s", time.Since(start), crash.name)
		inPod(t, "worker", "cp result copy; sync copy")
		report(t, "wrote after %v", time.Since(start))
		if strings.HasPrefix(crash.name, "SIGKILL") {
			_, err := locked.WriteString("x") // The lock was resumed.
			must(t, err)
		}
		locked.Close()
		awaitRollout(t)
	}
}
