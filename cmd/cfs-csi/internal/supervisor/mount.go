package supervisor

import (
	"context"
	"errors"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// releasedGrace is how long a new leader keeps an idle mount of release 0.3.0, whose pod would
// mount it again if it were still running.
const releasedGrace = 10 * time.Second

// mount is what a supervisor knows of a generation.
type mount struct {
	job
	number int
	// released is set if it had no record at first, as under release 0.3.0.
	released bool

	// These are from the last examination.
	entry           mountinfo.Mount
	mounted, served bool
	live            bool
	orphanedAt      time.Time // since when it is mounted without a daemon, or zero

	daemon   *daemon // this supervisor's, or nil
	takeOver bool    // another pod's daemon is to be replaced
	awaited  bool    // readiness waits for the first attempt of that
}

func (s *supervisor) mount(number int) *mount {
	if s.mounts[number] == nil {
		s.mounts[number] = &mount{number: number, released: !s.table.hasRecord(number)}
	}
	return s.mounts[number]
}

func (m *mount) hasDaemon() bool { return m != nil && m.daemon != nil }

// isLive reports whether the generation has a live session. The answer stays the same while a
// takeover or a recovery is in progress.
func (m *mount) isLive() bool {
	if m == nil {
		return false
	}
	if !m.served {
		m.live = false
		return false
	}
	status, err := mountkeep.ReadStatus(m.entry.Dev, mountkeep.QuerySession)
	if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, os.ErrNotExist) {
		m.live = status.Live
	}
	return m.live
}

// observe updates s.mounts from the list of generations and the mount table.
func (s *supervisor) observe(numbers []int, mounted []generation.Mount) {
	for _, number := range numbers {
		s.mount(number)
	}
	for number, m := range s.mounts {
		if !slices.Contains(numbers, number) && !m.running && m.daemon == nil && !s.isOwn(m) {
			delete(s.mounts, number)
		}
		m.mounted = false
		for _, g := range mounted {
			if g.Class == s.Class && g.Number == number {
				m.entry, m.mounted = g.Mount, true
			}
		}
		m.served = m.mounted && mountkeep.Served(m.entry.Dev)
		switch {
		case m.running: // A daemon that is starting holds the mount's lock.
		case m.served || !m.mounted:
			m.orphanedAt = time.Time{}
		case m.orphanedAt.IsZero():
			m.orphanedAt = time.Now()
		}
	}
}

func (s *supervisor) isOwn(m *mount) bool { return s.own != nil && s.own.number == m.number }

// tend starts the task that a generation needs, if any.
func (s *supervisor) tend(m *mount) {
	if m.running {
		return
	}
	m.takeOver = m.takeOver && m.served
	m.awaited = m.awaited && m.takeOver
	mayRetire := s.lead != nil && (!m.released || time.Since(s.ledAt) > releasedGrace)
	overdue := func(since time.Time) bool { return !since.IsZero() && time.Since(since) > s.AbortAfter }
	switch {
	case s.isOwn(m):
		if !m.served || m.takeOver || m.hasDaemon() && m.daemon.lacksMetrics && isFree(s.own.settings.Metrics) {
			s.start(m, s.own)
		}
	case mayRetire && (!m.mounted || isIdle(m.entry)):
		s.retire(m, isIdle)
	case mayRetire && overdue(m.orphanedAt) && overdue(s.liveSince): // An outage does not count.
		s.retire(m, func(entry mountinfo.Mount) bool {
			if mountkeep.Served(entry.Dev) {
				return false
			}
			s.Logger.Error("aborting a mount that cannot be recovered: create its pods again", "mountpoint", entry.Point)
			return true
		})
	case m.takeOver || m.mounted && !m.served && hasPods(m.entry):
		s.start(m, nil)
	}
}

// start starts a daemon for a generation. own is nil unless that is the supervisor's own.
func (s *supervisor) start(m *mount, own *choice) {
	var d *daemon
	number, takeOver, retry := m.number, m.served, m.failed
	s.tasks.start(&m.job, "cannot start the daemon of "+s.Class.Point(number), func(ctx context.Context) (err error) {
		var saved, flags settings
		if own == nil {
			saved, err = s.table.load(number)
			flags = saved
			flags.Metrics = "" // The port belongs to the current generation.
		} else if saved, flags = own.settings, own.settings; retry { // The certificate may have expired.
			err = own.enrolment.run(ctx, identity.Ensure, saved.IdentityDir)
		}
		if err == nil {
			d, err = s.table.startDaemon(ctx, s.Program, number, flags, takeOver)
		}
		if err != nil {
			return err
		}
		// Only settings that have worked replace a record.
		if err := s.table.save(number, saved); err != nil {
			s.Logger.Error("cannot record the settings of a mount", "err", err)
		}
		return nil
	}, func(err error) {
		if m.awaited = false; err == nil {
			m.takeOver = false
			s.watch(m, d)
		}
	})
}

// watch makes d the generation's daemon until it exits.
func (s *supervisor) watch(m *mount, d *daemon) {
	m.daemon = d
	s.tasks.run(func(context.Context) error { <-d.exited; return d.err }, func(err error) {
		if m.daemon == d {
			m.daemon = nil
		}
		if s.tasks.stopping {
			s.stopError = errors.Join(s.stopError, err)
		} else if err != nil {
			s.Logger.Error("the mount's daemon failed", "mountpoint", s.Class.Point(m.number), "err", err)
			m.postpone()
		}
	})
}

func (s *supervisor) retire(m *mount, may func(mountinfo.Mount) bool) {
	number, d, point := m.number, m.daemon, s.Class.Point(m.number)
	s.tasks.start(&m.job, "cannot remove "+point, func(context.Context) error { return s.table.retire(number, d, may) }, func(err error) {
		if m.awaited = false; err == nil {
			s.Logger.Info("removed an old mount", "mountpoint", point)
		}
	})
}
