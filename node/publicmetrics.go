package node

import (
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/node/internal/presence"
	"github.com/claudefs/claudefs/wire"
)

// The plain HTTP port serves /metrics and /healthz without authentication, so its responses contain
// no paths, and no names of jobs or tenants. The data directory records whether the port is open:
// an upgrade never opens it.

// Values of Config.MetricsHTTP other than an address.
const (
	metricsHTTPOff     = "off"
	metricsHTTPDefault = "default"
)

// listenHTTP opens the plain HTTP port. If the default port is taken, for example by another server
// on the machine, the server runs without it.
func (n *Node) listenHTTP() (err error) {
	switch addr := n.cfg.MetricsHTTP; {
	case addr == "" || addr == metricsHTTPOff || addr == metricsHTTPDefault && n.cfg.Metrics != "":
		return nil
	case addr != metricsHTTPDefault:
		n.httpLn, err = wire.ListenOn(n.cfg.Network, addr)
		return err
	}
	host, _, _ := net.SplitHostPort(n.cfg.Listen)
	n.httpLn, n.httpErr = wire.ListenOn(n.cfg.Network, net.JoinHostPort(host, strconv.Itoa(hostport.MetricsPort)))
	return nil
}

// serveMetrics starts the metrics servers that have a listener.
func (n *Node) serveMetrics() {
	server := scrape.Server{Registry: n.registry, Cluster: n.health, Healthy: n.healthy, TLS: n.trust.tls(), Logger: n.log.With("part", "metrics")}
	if n.metricsLn != nil {
		n.stopMetrics = append(n.stopMetrics, server.Serve(n.metricsLn))
	}
	if n.httpErr != nil {
		n.log.Warn("not serving metrics: choose another address with --metrics-http", "err", n.httpErr)
	}
	if n.httpLn != nil {
		server.Public, server.Healthy, server.Redact = true, n.healthyWithoutPaths, dropNames
		n.stopMetrics = append(n.stopMetrics, server.Serve(n.httpLn))
		n.log.Info("serving /metrics and /healthz over plain HTTP", "addr", n.httpLn.Addr().String())
	}
}

func (n *Node) healthyWithoutPaths() error {
	if err := n.healthy(); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), n.raftDir(), "the data directory"))
	}
	return nil
}

// dropNames replaces gauges that have a path label with their sum. It drops the metrics of jobs,
// whose names can be the paths of control groups, and of grants, whose names identify tenants.
func dropNames(family *dto.MetricFamily) {
	isName := func(label *dto.LabelPair) bool {
		return label.GetName() == presence.JobLabel || label.GetName() == "grant"
	}
	family.Metric = slices.DeleteFunc(family.Metric, func(m *dto.Metric) bool { return slices.ContainsFunc(m.Label, isName) })
	isPath := func(label *dto.LabelPair) bool { return label.GetName() == "path" }
	if len(family.Metric) == 0 || !slices.ContainsFunc(family.Metric[0].Label, isPath) {
		return
	}
	sum := 0.0
	for _, m := range family.Metric {
		sum += m.GetGauge().GetValue()
	}
	family.Metric = []*dto.Metric{{Gauge: &dto.Gauge{Value: &sum}}}
}
