package store

import (
	"log/slog"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

// healthEvery is how often a device is asked how it is doing: that takes it from its work.
const healthEvery = 30 * time.Second

// healthPatience is how long a scrape waits for the devices' health.
const healthPatience = time.Second

// healthFigure is one figure of a device's SMART / health log.
type healthFigure struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*nvme.Health) float64 // NaN when the device does not say
}

// healthCollector reports how the devices are doing that say so.
type healthCollector struct {
	m       *Metrics
	figures []healthFigure
}

// healthQuery is a request for a device's health log.
type healthQuery struct {
	began  time.Time
	done   chan struct{} // closed when health and err are set
	health nvme.Health
	err    error
}

func (q *healthQuery) finished() bool {
	select {
	case <-q.done:
		return true
	default:
		return false
	}
}

// queryHealth returns a recent or unfinished query, or starts one.
func (d *device) queryHealth(logger *slog.Logger) *healthQuery {
	d.mu.Lock()
	defer d.mu.Unlock()
	if q := d.health; q != nil && (!q.finished() || time.Since(q.began) <= healthEvery) {
		return q
	}
	q := &healthQuery{began: time.Now(), done: make(chan struct{})}
	d.health = q
	go func() {
		defer close(q.done)
		if q.health, q.err = d.log.Health(); q.err != nil && cfs.KindOf(q.err) != cfs.Unsupported {
			logger.Warn("cannot read device health", "device", d.id.String(), "err", q.err)
		}
		if q.err != nil {
			return
		}
		bits := uint32(q.health.Critical)
		if before := d.criticalWarning.Swap(bits); bits&^before != 0 {
			logger.Warn("the drive reports a critical warning", "device", d.id.String(), "bits", bits)
		}
	}()
	return q
}

// PollHealth starts to read the SMART logs that are due, and does not wait for them.
func (s *Store) PollHealth() {
	for _, d := range s.all() {
		d.queryHealth(s.cfg.Logger)
	}
}

func newHealthCollector(m *Metrics) *healthCollector {
	c := &healthCollector{m: m}
	add := func(kind prometheus.ValueType, name, help string, value func(*nvme.Health) float64) {
		desc := prometheus.NewDesc("claudefs_store_device_health_"+name, help+" From the device's SMART log.", []string{"device"}, nil)
		c.figures = append(c.figures, healthFigure{desc, kind, value})
	}
	gauge, counter := prometheus.GaugeValue, prometheus.CounterValue
	add(gauge, "critical", "Critical warning bits, 0 if healthy: 1 low spare capacity, 2 temperature, 4 reliability, 8 read-only, 16 volatile memory backup, 32 persistent memory.",
		func(h *nvme.Health) float64 { return float64(h.Critical) })
	add(gauge, "temperature_celsius", "Temperature of the device.", func(h *nvme.Health) float64 {
		if h.TemperatureCelsius == math.MinInt {
			return math.NaN() // it does not say
		}
		return float64(h.TemperatureCelsius)
	})
	add(gauge, "spare_percent", "Remaining spare capacity.", func(h *nvme.Health) float64 { return float64(h.SparePercent) })
	add(gauge, "used_percent", "Share of the rated endurance that is used; may exceed 100.", func(h *nvme.Health) float64 { return float64(h.UsedPercent) })
	add(counter, "written_bytes_total", "Bytes written by hosts over the device's lifetime.", func(h *nvme.Health) float64 { return float64(h.BytesWritten) })
	add(counter, "media_errors_total", "Unrecovered data integrity errors.", func(h *nvme.Health) float64 { return float64(h.MediaErrors) })
	add(counter, "unsafe_shutdowns_total", "Power losses without a shutdown notification.", func(h *nvme.Health) float64 { return float64(h.UnsafeShutdowns) })
	add(counter, "power_on_hours_total", "Power-on hours.", func(h *nvme.Health) float64 { return float64(h.PowerOnHours) })
	return c
}

// Describe names the figures.
func (c *healthCollector) Describe(out chan<- *prometheus.Desc) {
	for _, f := range c.figures {
		out <- f.desc
	}
}

// Collect queries the devices in parallel, and omits those that do not respond in time.
func (c *healthCollector) Collect(out chan<- prometheus.Metric) {
	s := c.m.store.Load()
	if s == nil {
		return
	}
	devices := s.all()
	queries := make([]*healthQuery, len(devices))
	for i, d := range devices {
		queries[i] = d.queryHealth(s.cfg.Logger)
	}
	for i, q := range queries {
		select {
		case <-q.done:
		case <-time.After(healthPatience - time.Since(q.began)):
		}
		if !q.finished() || q.err != nil {
			continue
		}
		for _, f := range c.figures {
			if v := f.value(&q.health); !math.IsNaN(v) {
				out <- prometheus.MustNewConstMetric(f.desc, f.kind, v, devices[i].id.String())
			}
		}
	}
}
