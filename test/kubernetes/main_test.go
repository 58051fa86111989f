// Package kubernetes tests cfs-csi against a real cluster, both alone and under Kubernetes.
package kubernetes

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// The class that the tests use, and its directory.
const (
	class    = "claudefs"
	classDir = "/k8s"
)

func TestMain(m *testing.M) { harness.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	posixcheck.Must(t, err)
}

// startCluster prepares a cluster as the manual does.
func startCluster(t *testing.T) (c *cluster.Cluster, controllerToken, nodeToken string) {
	c = harness.Start(t, func(s *cluster.Spec) { s.TLS = true })
	controllerToken, nodeToken = createClass(t, c)
	return c, controllerToken, nodeToken
}

func createClass(t *testing.T, c *cluster.Cluster) (controllerToken, nodeToken string) {
	harness.Admin(t, c, "volume", "create", classDir)
	harness.Admin(t, c, "grant", "create", "k8s", "--rw", classDir)
	return newToken(t, c, "--role", "admin"), newToken(t, c, "--grant", "k8s", "--uses", "1000", "--ttl", "365d")
}

func newToken(t *testing.T, c *cluster.Cluster, flags ...string) string {
	return regexp.MustCompile(`cfs1\.\S+`).FindString(harness.Admin(t, c, append([]string{"token", "create"}, flags...)...))
}

// awaitNoVolumes waits until the class has no volume, and thus no snapshot of one.
func awaitNoVolumes(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	var list string
	testkit.EventuallyWithin(t, 5*testkit.Timeout, "all volumes are purged", func() bool {
		list = harness.Admin(t, c, "volume", "list")
		return !strings.Contains(list, classDir+"/")
	}, func() string { return list })
}

// processes returns the IDs of the processes whose command lines contain the given arguments.
func processes(args ...string) (pids []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		if line, _ := os.ReadFile(file); strings.Contains(string(line), strings.Join(args, "\x00")+"\x00") {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			pids = append(pids, pid)
		}
	}
	return pids
}

// onlyProcess waits until exactly one process has the given arguments.
func onlyProcess(t *testing.T, args ...string) int {
	t.Helper()
	var pids []int
	testkit.Eventually(t, fmt.Sprint("one process runs ", args), func() bool { pids = processes(args...); return len(pids) == 1 })
	return pids[0]
}

// awaitContent retries, because a request that the daemon had read when it died fails.
func awaitContent(t *testing.T, file, want string) {
	t.Helper()
	var got []byte
	var err error
	testkit.Eventually(t, file+" can be read", func() bool { got, err = os.ReadFile(file); return err == nil }, func() string { return err.Error() })
	if string(got) != want {
		t.Fatalf("%s has %q, want %q", file, got, want)
	}
}

// report logs a measurement with the machine's load.
func report(t *testing.T, format string, args ...any) {
	t.Helper()
	load, err := os.ReadFile("/proc/loadavg")
	must(t, err)
	t.Logf("%s (load average %s)", fmt.Sprintf(format, args...), bytes.Fields(load)[0])
}

func median[T cmp.Ordered](values []T) T { return slices.Sorted(slices.Values(values))[len(values)/2] }
