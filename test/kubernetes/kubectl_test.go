package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	image         = "localhost/claudefs:test"
	releasedImage = "localhost/claudefs:released"
	// classPoint is where the chart mounts the class, in the node's private /var/lib.
	classPoint = "/var/lib/claudefs-csi/mounts/" + class
)

// kubectl runs a command whose arguments have no spaces.
func kubectl(t *testing.T, args string) string {
	t.Helper()
	return harness.Output(t, "kubectl", strings.Fields(args)...)
}

func writeYAML(t *testing.T, format string, args ...any) string {
	file := filepath.Join(t.TempDir(), "file.yaml")
	must(t, os.WriteFile(file, fmt.Appendf(nil, format, args...), 0o600))
	return file
}

func create(t *testing.T, format string, args ...any) {
	t.Helper()
	kubectl(t, "create --validate=false -f "+writeYAML(t, format, args...))
}

// await waits until a field of an object has a value.
func await(t *testing.T, object, field, value string) {
	t.Helper()
	kubectl(t, fmt.Sprintf("wait --timeout=2m %s --for=jsonpath={%s}=%s", object, field, value))
}

func createClaim(t *testing.T, name, size, moreSpec string) {
	t.Helper()
	create(t, `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {storageClassName: %s, accessModes: [ReadWriteMany], resources: {requests: {storage: %s}}, %s}`, name, class, size, moreSpec)
}

// startPod starts an unprivileged pod with a claim at /data, and returns the path through which the
// test reaches that mount of the container.
func startPod(t *testing.T, name, claim string) string {
	t.Helper()
	create(t, `
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  hostNetwork: true
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers:
    - name: main
      image: %s
      command: [sh, -c, 'trap exit TERM; /bin/sleep 86400 & wait', pod, %[1]s]
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: %[3]s}}]`, name, image, claim)
	await(t, "pod/"+name, ".status.phase", "Running")
	return fmt.Sprintf("/proc/%d/root/data", onlyProcess(t, "pod", name))
}

func inPod(t *testing.T, pod, script string) string {
	t.Helper()
	return harness.Output(t, "kubectl", "exec", pod, "--", "sh", "-ec", "cd /data; "+script)
}

func chart(t *testing.T) string { return filepath.Join(testkit.Root(t), "packaging/helm/claudefs") }

// helm upgrades to the current chart.
func helm(t *testing.T, args ...string) {
	t.Helper()
	helmWith(t, chart(t), args...)
}

func helmWith(t *testing.T, chart string, args ...string) {
	t.Helper()
	harness.Output(t, "helm", append([]string{"upgrade", "--install", "--reuse-values", "-n", "claudefs", "--create-namespace", "claudefs", chart}, args...)...)
}

func awaitRollout(t *testing.T) {
	t.Helper()
	kubectl(t, "-n claudefs rollout status --timeout=2m daemonset,deployment")
}

func logPods(t *testing.T) {
	for _, args := range []string{"get pods,pvc -A", "events -A --types=Warning", "logs -n claudefs -l app --all-containers --prefix --ignore-errors --tail=15"} {
		out, _ := exec.Command("kubectl", strings.Fields(args)...).CombinedOutput()
		t.Logf("kubectl %s:\n%s", args, out)
	}
}
