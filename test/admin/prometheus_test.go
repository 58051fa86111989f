package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ports/porttest"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const monitoringDir = "../../deploy/monitoring"

func monitoringFile(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(monitoringDir, name))
	must(t, err)
	return string(text)
}

func TestAlertRules(t *testing.T) {
	testkit.Long(t)
	for _, args := range [][]string{{"check", "rules", "alerts.yml"}, {"test", "rules", "alerts_test.yml"}} {
		cmd := exec.Command(harness.UnpackedProgram(t, "promtool"), args...)
		cmd.Dir = monitoringDir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", args[0], err, out)
		}
	}
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(monitoringFile(t, "alerts.yml"), -1) {
		if !strings.Contains(monitoringFile(t, "alerts_test.yml"), "alertname: "+alert[1]+"\n") {
			t.Errorf("%s has no test", alert[1])
		}
	}
}

// prometheus is a running Prometheus server.
type prometheus struct {
	t         *testing.T
	addr, log string
}

// startPrometheus scrapes the servers and mounts of c and its management server, as the manual
// describes.
func startPrometheus(t *testing.T, c *cluster.Cluster, mgmt *cluster.Gateway) *prometheus {
	dir := t.TempDir()
	must(t, c.Enrol(t.Context(), cfs.RoleMonitor, filepath.Join(dir, "cfs")))
	login, err := mgmt.LoginURL(t.Context(), "--role", "read-only", "--uid", "65534")
	must(t, err)
	_, token, _ := strings.Cut(login, "#token=")
	rules, err := filepath.Abs(filepath.Join(monitoringDir, "alerts.yml"))
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs:
  - job_name: cfs
    scheme: https
    tls_config: {cert_file: cfs/cert.pem, key_file: cfs/key.pem, ca_file: cfs/ca.pem, server_name: claudefs}
    static_configs: [{targets: ["%s"]}]
  - job_name: mgmt
    scheme: https
    authorization: {credentials: %q}
    tls_config: {insecure_skip_verify: true}
    static_configs: [{targets: [%q]}]
`, rules, strings.Join(c.MetricsAddrs(), `", "`), token, mgmt.Addr), 0o600))
	p := &prometheus{t: t, addr: porttest.Addr(t), log: filepath.Join(dir, "log")}
	log, err := os.Create(p.log)
	must(t, err)
	defer log.Close()
	cmd := exec.Command(harness.UnpackedProgram(t, "prometheus"), "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", p.addr)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	return p
}

// await waits until a query has a result that is a number.
func (p *prometheus) await(query string) {
	p.t.Helper()
	var last string
	testkit.Eventually(p.t, query+" has a result", func() bool {
		resp, err := http.Get("http://" + p.addr + "/api/v1/query?query=" + url.QueryEscape(query))
		if err != nil {
			last = err.Error()
			return false
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		last = string(body)
		return regexp.MustCompile(`"value":\[[0-9.]+,"([0-9]|\+Inf)`).Match(body)
	}, func() string { return last + "\n" + cluster.Tail(p.log, 10) })
}

// dashboardQueries returns the queries of the Grafana dashboard, with values for its variables.
func dashboardQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t, json.Unmarshal([]byte(monitoringFile(t, "grafana.json")), &dashboard))
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, strings.NewReplacer("$job", "cfs", "$__rate_interval", "5m").Replace(target.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no query")
	}
	return queries
}

// traceCollector returns the URL of an OTLP receiver, and a flag that it sets when a client's span
// arrives together with a server's span of the same trace.
func traceCollector(t *testing.T) (string, *atomic.Bool) {
	joined := new(atomic.Bool)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var data tracepb.TracesData
		if body, err := io.ReadAll(r.Body); err != nil || proto.Unmarshal(body, &data) != nil {
			return
		}
		services := map[string]string{}
		for _, resource := range data.ResourceSpans {
			service := resource.Resource.Attributes[1].Value.GetStringValue()
			for _, span := range resource.ScopeSpans[0].Spans {
				if other := services[string(span.TraceId)]; other != "" && other != service {
					joined.Store(true)
				}
				services[string(span.TraceId)] = service
			}
		}
	}))
	t.Cleanup(server.Close)
	return server.URL, joined
}

// silenceAlerts checks that mutes and the maintenance of a stopped server end all alerts.
func silenceAlerts(t *testing.T, c *cluster.Cluster, p *prometheus, stopped int) {
	run := func(line string) {
		_, err := c.Admin(t.Context(), strings.Fields(line)...)
		must(t, err)
	}
	run(fmt.Sprint("node maintenance --for 1h ", stopped))
	run("health mute file-backup-old")
	run("health mute metadata-backup-old --for 1h")
	p.await(`absent(ALERTS) and on () claudefs_cluster_health{state="degraded"} == 1`)
	run(fmt.Sprint("node maintenance --for 0 ", stopped))
	p.await(`ALERTS{alertname="ClaudeFSNodeDown"}`)
}

func TestPrometheusAndOTLP(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	harness.UnpackedProgram(t, "prometheus")
	testkit.Build(t, "cfs-conduit")
	collector, joined := traceCollector(t)
	dir := filepath.Join(harness.TempDir(t), "c")
	spec := harness.SiteSpec(t, dir, 3)
	// Without restriping, a rebuild that has no device to go to stays unfinished.
	spec.TLS, spec.Devices, spec.ServerArgs = true, 2, []string{"--otlp-endpoint", collector, "--restripe-rate", "0"}
	sites, err := cluster.StartSites(t.Context(), cluster.SitesSpec{A: spec, B: harness.SiteSpec(t, dir, 1)})
	must(t, err)
	t.Cleanup(func() { must(t, sites.Destroy()) })
	must(t, sites.Pair(t.Context()))
	c := sites.A
	m := harness.Mount(t, c, "mnt")
	mgmt, err := c.StartMgmt(t.Context(), "mgmt", "")
	must(t, err)
	p := startPrometheus(t, c, mgmt)
	_, err = c.Admin(t.Context(), "volume", "create", "/v", "--quota-bytes", "1GiB", "--quota-inodes", "1000")
	must(t, err)
	p.await(`claudefs_cluster_health{state="healthy"} == 1 and on () count(claudefs_cluster_health) == 3`)
	p.await(`count(up == 1) == 5`)
	testkit.Eventually(t, "a trace of the mount and a server is exported", func() bool {
		must(t, posixcheck.WriteFile(filepath.Join(m.Point, "v", "file"), posixcheck.Content(1, 4<<20)))
		time.Sleep(time.Second)
		return joined.Load()
	})

	leader, err := c.WaitLeader(t.Context())
	must(t, err)
	victim := leader%3 + 1
	must(t, c.Kill(victim))
	for _, alert := range []string{"Degraded", "NodeDown", "DeviceDown", "RedundancyReduced", "TargetDown", "BackupOld", "FileBackupOld"} {
		p.await(`ALERTS{alertname="ClaudeFS` + alert + `"}`)
	}
	silenceAlerts(t, c, p, victim)
	_, err = c.Admin(t.Context(), "device", "remove", fmt.Sprint(victim, "/0"), "--force")
	must(t, err)
	for _, query := range dashboardQueries(t) {
		p.await(query)
	}
	for _, name := range regexp.MustCompile(`claudefs_\w+`).FindAllString(monitoringFile(t, "alerts.yml"), -1) {
		// Only NVMe devices have the first, and silenceAlerts has needed the second.
		if name != "claudefs_store_device_health_critical" && name != "claudefs_cluster_node_maintenance" {
			p.await(name)
		}
	}

	must(t, c.Kill(leader))
	p.await(`ALERTS{alertname="ClaudeFSCritical"}`)
	p.await(`claudefs_cluster_nodes{state="down"} == 2`)
}
