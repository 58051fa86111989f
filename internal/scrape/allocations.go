package scrape

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
)

// allocations returns an exact count of heap allocations. It must be gathered before all other
// metrics, because gathering allocates. go_memstats_mallocs_total is off by thousands: it omits the
// per-CPU caches and is read at a random point of the scrape.
func allocations() prometheus.Gatherer {
	reg := prometheus.NewRegistry()
	opts := prometheus.CounterOpts{Name: "claudefs_process_allocations_total", Help: "Heap objects allocated before this scrape."}
	reg.MustRegister(prometheus.NewCounterFunc(opts, func() float64 {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return float64(stats.Mallocs)
	}))
	return reg
}
