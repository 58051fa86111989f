package nfs4

import "github.com/prometheus/client_golang/prometheus"

// metrics are those of the state. Package observe has those of the operations.
type metrics struct {
	state                        *prometheus.Desc
	expired, retries             prometheus.Counter
	recalls, revoked, dataErrors prometheus.Counter
}

func newMetrics() metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return metrics{
		state:      prometheus.NewDesc("claudefs_nfs4_state", "Entries of the NFSv4.1 state table.", []string{"kind"}, nil),
		expired:    counter("claudefs_nfs4_expired_clients_total", "Clients that lost state because their lease expired."),
		retries:    counter("claudefs_nfs4_retries_total", "Repeated requests that were not executed again."),
		recalls:    counter("claudefs_nfs4_layout_recalls_total", "pNFS layouts recalled."),
		revoked:    counter("claudefs_nfs4_layout_revocations_total", "Recalled pNFS layouts that the client did not return."),
		dataErrors: counter("claudefs_nfs4_data_server_errors_total", "Data server errors that pNFS clients reported."),
	}
}

// Describe implements prometheus.Collector.
func (s *Server) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, ch) }

// Collect implements prometheus.Collector.
func (s *Server) Collect(ch chan<- prometheus.Metric) {
	m, stats := &s.metrics, s.table.Stats()
	for kind, n := range map[string]int{
		"client": stats.Clients, "session": stats.Sessions, "open": stats.Opens, "lock": stats.Locks,
		"layout": stats.Layouts, "reclaimer": stats.Reclaimers,
	} {
		ch <- prometheus.MustNewConstMetric(m.state, prometheus.GaugeValue, float64(n), kind)
	}
	for _, c := range []prometheus.Counter{m.expired, m.retries, m.recalls, m.revoked, m.dataErrors} {
		ch <- c
	}
}
