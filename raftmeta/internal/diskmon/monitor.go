package diskmon

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// StateReserve is the most that the state store writes between two measurements. The reserve
	// covers it and two log segments.
	StateReserve = 64 << 20
	// reserveShare limits the reserve to 1/reserveShare of a small disk.
	reserveShare = 16
	// LowReserves is the free space, in multiples of the reserve, below which a disk is Low.
	LowReserves = 2
	// slowSyncLimit is the number of consecutive slow syncs that make a disk slow.
	slowSyncLimit = 3
)

// State says how full a disk is. The values are part of the wire protocol.
type State = uint32

// The states.
const (
	OK        State = iota
	Full            // the replica is using its reserve
	Exhausted       // it accepts no log entries, but still confirms its leader so that reads continue
)

// Config configures a Monitor. All fields are required.
type Config struct {
	Dir                  string
	SegmentBytes         int64 // of the Raft log
	SlowSync             time.Duration
	FreeSpace            func(dir string) (free, total uint64, err error)
	FreeGauge, FullGauge prometheus.Gauge
	Logger               *slog.Logger
}

// Monitor watches one disk. It is safe for concurrent use if only one goroutine calls Measure.
type Monitor struct {
	cfg              Config
	reserve          reserveFile
	state            atomic.Uint32
	low, deletesOnly atomic.Bool
	spare            atomic.Int64
	size             atomic.Uint64
	slowSyncs        atomic.Int32 // consecutive
}

// New returns a monitor whose state is OK until the first measurement.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg} }

// State returns the result of the last measurement.
func (m *Monitor) State() State { return m.state.Load() }

// Low reports whether the disk is nearly full.
func (m *Monitor) Low() bool { return m.low.Load() }

// DeletesOnly reports whether less than half of the reserve is left.
func (m *Monitor) DeletesOnly() bool { return m.deletesOnly.Load() }

// SpareBytes returns how much can be written until the disk is Low. It may be negative.
func (m *Monitor) SpareBytes() int64 { return m.spare.Load() }

// SizeBytes returns the size of the disk, or zero before the first measurement.
func (m *Monitor) SizeBytes() uint64 { return m.size.Load() }

// ObserveSync records the duration of a log sync, and reports whether it was slow.
func (m *Monitor) ObserveSync(took time.Duration) bool {
	if took < m.cfg.SlowSync {
		m.slowSyncs.Store(0)
		return false
	}
	m.slowSyncs.Add(1)
	return true
}

// TakeSlow reports whether the last slowSyncLimit syncs were slow. If so, it restarts the count.
func (m *Monitor) TakeSlow() bool {
	slow := m.slowSyncs.Load() >= slowSyncLimit
	if slow {
		m.slowSyncs.Store(0)
	}
	return slow
}

// Measure updates the disk's state, and releases or allocates the reserve.
func (m *Monitor) Measure() {
	free, total, err := m.cfg.FreeSpace(m.cfg.Dir)
	if err != nil {
		m.cfg.Logger.Warn("cannot read the free space of the metadata disk", "err", err)
		return
	}
	was := m.state.Load()
	reserve := min(uint64(2*m.cfg.SegmentBytes+StateReserve), total/reserveShare)
	m.cfg.FreeGauge.Set(float64(free))
	m.spare.Store(int64(free) - int64(LowReserves*reserve))
	m.size.Store(total)
	m.low.Store(free < LowReserves*reserve)
	// The margin keeps the state from flapping.
	state, available, margin := OK, free+m.reserve.bytes, uint64(was)*reserve/16
	switch {
	case available < reserve/8+margin:
		state = Exhausted
	case available < 2*reserve+margin:
		state = Full
	}
	m.deletesOnly.Store(available < reserve/2)
	if err := m.reserve.set(m.cfg.Dir, reserve, state == OK); err != nil {
		m.cfg.Logger.Warn("cannot change the reserve of the metadata disk", "dir", m.cfg.Dir, "err", err)
	}
	m.cfg.FullGauge.Set(float64(min(state, Full)))
	switch m.state.Store(state); state {
	case was:
	case OK:
		m.cfg.Logger.Info("metadata disk has free space again", "dir", m.cfg.Dir, "free_bytes", free)
	case Full:
		m.cfg.Logger.Error("metadata disk is full; this replica is using its reserve", "dir", m.cfg.Dir, "free_bytes", available, "needed_bytes", 2*reserve+reserve/16)
	case Exhausted:
		m.cfg.Logger.Error("metadata disk is full; this replica is suspended until space is freed", "dir", m.cfg.Dir, "free_bytes", available)
	}
}
