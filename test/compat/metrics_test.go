package compat

import (
	"fmt"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/store"
	"github.com/claudefs/claudefs/wire"
)

var (
	typeLine   = regexp.MustCompile(`(?m)^# TYPE (claudefs_\w+) (\w+)\n(.*)`)
	labelPair  = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
	descriptor = regexp.MustCompile(`fqName: "(\w+)".*variableLabels: \{(.*)\}\}$`)
)

// metrics maps the name of each metric to its type and label names.
type metrics map[string]string

func (m metrics) add(name, typ string, labels []string) {
	slices.Sort(labels)
	m[name] = fmt.Sprintf("%s {%s}", typ, strings.Join(labels, ","))
}

// checkMetrics compares metrics.txt with what the servers and the mount export, plus the metrics
// that have no sample until something happens.
func checkMetrics(t *testing.T, c *cluster.Cluster, m *cluster.Mount, identity string) {
	server := unsampled(t, func(reg prometheus.Registerer) {
		wire.NewMetrics(reg)
		store.NewMetrics(reg)
		raftmeta.NewMetrics(reg)
	})
	// The leader has no job metrics until a mount has reported its load.
	testkit.Eventually(t, "the job metrics", func() bool {
		for _, addr := range c.MetricsAddrs()[:c.Nodes()] {
			server.scrape(t, addr, identity)
		}
		return server["claudefs_job_operations_total"] != ""
	})
	mount := unsampled(t, func(reg prometheus.Registerer) {
		wire.NewMetrics(reg)
		fuse.NewMetrics(reg)
	})
	mount.scrape(t, m.Metrics, identity)
	var items []string
	for process, found := range map[string]metrics{"server": server, "mount": mount} {
		for name, description := range found {
			items = append(items, process+" "+name+": "+description)
		}
	}
	CheckList(t, "testdata/metrics.txt", items, *update)
}

// scrape adds the metrics that a process exports.
func (m metrics) scrape(t *testing.T, addr, identity string) {
	keys, err := pki.OpenStore(identity)
	must(t, err)
	client := http.Client{Transport: &http.Transport{TLSClientConfig: keys.Config()}}
	resp, err := client.Get("https://" + addr + "/metrics")
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("scrape %s: %s, %v", addr, resp.Status, err)
	}
	for _, family := range typeLine.FindAllStringSubmatch(string(text), -1) {
		var labels []string
		for _, pair := range labelPair.FindAllStringSubmatch(family[3], -1) {
			if pair[1] != "le" { // a histogram's bucket
				labels = append(labels, pair[1])
			}
		}
		m.add(family[1], family[2], labels)
	}
}

// collectorList is a registry that remembers the collectors passed to MustRegister.
type collectorList struct {
	*prometheus.Registry
	collectors []prometheus.Collector
}

func (l *collectorList) MustRegister(collectors ...prometheus.Collector) {
	l.Registry.MustRegister(collectors...)
	l.collectors = append(l.collectors, collectors...)
}

// unsampled returns the metrics that register declares but that have no sample yet.
func unsampled(t *testing.T, register func(prometheus.Registerer)) metrics {
	list := &collectorList{Registry: prometheus.NewRegistry()}
	register(list)
	m := metrics{}
	for _, c := range list.collectors {
		descs := make(chan *prometheus.Desc)
		go func() {
			c.Describe(descs)
			close(descs)
		}()
		for desc := range descs {
			parts := descriptor.FindStringSubmatch(desc.String())
			if parts == nil {
				t.Fatalf("cannot parse %s", desc)
			}
			// Only a sample shows the type of a custom collector's metric, so its name decides.
			typ, isVector := strings.CutSuffix(reflect.TypeOf(c).Elem().Name(), "Vec")
			if !isVector {
				if typ = "gauge"; strings.HasSuffix(parts[1], "_total") {
					typ = "counter"
				}
			}
			m.add(parts[1], strings.ToLower(typ), strings.Split(parts[2], ","))
		}
	}
	families, err := list.Gather()
	must(t, err)
	for _, family := range families {
		delete(m, family.GetName())
	}
	return m
}
