package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// pollInterval is the longest pause between two examinations of the mounts.
const pollInterval = time.Second

// Config describes a class.
type Config struct {
	Program string // the path of cfs
	Class   generation.Class
	Args    []string // flags of "cfs mount"
	// ReadyFile exists while the current generation has a live session, from the time that this
	// supervisor has first led and tried to take over the older ones.
	ReadyFile string
	// AbortAfter is how long an older generation may lack a daemon while the current one is live.
	AbortAfter time.Duration
	Logger     *slog.Logger
}

// supervisor is the state of Run's goroutine. Work that may block runs as a task.
type supervisor struct {
	Config
	table table
	token string // the value of --token
	tasks *tasks

	choosing  job
	own       *choice          // nil while it stands by, and until it has chosen
	lead      *generation.Lead // nil unless it leads
	ledAt     time.Time        // zero until it has led
	standsBy  bool
	liveSince time.Time // of the current generation's session, or zero
	ready     bool
	mounts    map[int]*mount
	stopError error
}

// Run supervises the class until ctx ends. It then unmounts the idle generations of its daemons,
// waits for the daemons to commit and exit, and leaves the other mounts in place for a successor.
func Run(ctx context.Context, cfg Config) error {
	want, token, err := parseSettings(cfg.Args)
	if err != nil {
		return err
	}
	if err := os.Remove(cfg.ReadyFile); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	s := &supervisor{Config: cfg, table: table{cfg.Class, want}, token: token, tasks: newTasks(ctx, cfg.Logger), mounts: map[int]*mount{}}
	for ctx.Err() == nil {
		if err := s.reconcile(); err != nil {
			cfg.Logger.Error("cannot examine the mounts", "err", err)
		}
		s.tasks.await(ctx, pollInterval)
	}
	return s.shutDown()
}

func (s *supervisor) reconcile() error {
	table, err := mountinfo.Read()
	if err != nil {
		return err
	}
	numbers, err := s.table.numbers(table)
	if err != nil {
		return err
	}
	s.observe(numbers, generation.Mounts(table, s.Class.Dir))
	if err := s.updateRole(); err != nil {
		return err
	}
	// Until the first choice, a mount of release 0.3.0 may still turn out to be this supervisor's own.
	if s.choosing.attempts > 0 {
		for _, m := range s.mounts {
			s.tend(m)
		}
	}
	return s.reportReadiness()
}

func (s *supervisor) updateRole() error {
	if s.lead != nil && s.lead.Displaced() {
		s.Logger.Info("a newer pod serves the class; standing by")
		s.resign()
		s.standsBy = true
	}
	s.standsBy = s.standsBy && s.Class.HasLeader()
	switch {
	case s.standsBy || s.lead != nil:
	case s.own == nil:
		s.choose()
	case s.mounts[s.own.number].hasDaemon() && s.mounts[s.own.number].isLive():
		return s.takeLead()
	}
	return nil
}

func (s *supervisor) choose() {
	var c *choice
	s.tasks.start(&s.choosing, "cannot prepare the mount", func(ctx context.Context) error {
		token, err := readToken(s.token)
		if err == nil {
			want := s.table.want
			c, err = s.table.choose(ctx, enrolment{want.IdentityDir, token, want.Servers, s.Logger})
		}
		return err
	}, func(err error) {
		if err == nil {
			s.own = c
			m := s.mount(c.number)
			m.takeOver = m.daemon == nil
		}
	})
}

func (s *supervisor) takeLead() (err error) {
	if s.lead, err = s.Class.Lead(s.own.number); err != nil {
		return err
	}
	s.ledAt = time.Now()
	s.Logger.Info("new pods get this mount", "mountpoint", s.Class.Point(s.own.number))
	if unlock, err := s.Class.LockTable(); err == nil { // Otherwise the next removal does it.
		defer unlock()
		if err := s.table.removeUnusedIdentities(); err != nil {
			s.Logger.Warn("cannot delete unused certificates", "err", err)
		}
	}
	for _, m := range s.mounts {
		m.takeOver = m.served && m.daemon == nil
		if m.takeOver {
			// A takeover needs the cluster. The lost site's mounts must not hold up a move.
			status, err := mountkeep.ReadStatus(m.entry.Dev, mountkeep.QuerySession)
			m.awaited = err != nil || status.Live
		}
	}
	return nil
}

func (s *supervisor) resign() {
	if s.lead != nil {
		_ = s.lead.Close() // It has been synced.
	}
	if s.own != nil {
		s.own.unpin()
	}
	s.lead, s.own = nil, nil
	for _, m := range s.mounts {
		m.takeOver, m.awaited = false, false
	}
}

// reportReadiness keeps a displaced pod ready, because Kubernetes deletes an old pod that is not,
// even if its successor has not taken over all classes yet.
func (s *supervisor) reportReadiness() error {
	current, err := s.Class.Current()
	if err != nil {
		return err
	}
	live := s.mounts[current].isLive()
	if !live {
		s.liveSince = time.Time{}
	} else if s.liveSince.IsZero() {
		s.liveSince = time.Now()
	}
	ready := live && !s.ledAt.IsZero()
	for _, m := range s.mounts {
		ready = ready && (s.ready || !m.awaited)
	}
	switch {
	case ready == s.ready:
	case ready:
		err = os.WriteFile(s.ReadyFile, nil, 0o600)
	default:
		s.Logger.Warn("not ready: the mount has no live session", "mountpoint", s.Class.Point(current))
		err = os.Remove(s.ReadyFile)
	}
	if err == nil || errors.Is(err, os.ErrNotExist) && !ready {
		s.ready, err = ready, nil
	}
	return err
}

func (s *supervisor) shutDown() error {
	s.resign()
	_ = os.Remove(s.ReadyFile) // It may be missing.
	for _, m := range s.mounts {
		if m.daemon == nil {
			continue
		}
		// The record stays, so that the next pod finds its certificate and its cache.
		err := s.table.unmountIf(m.number, m.daemon, isIdle, func() error { return nil })
		if err != nil && !errors.Is(err, generation.ErrLocked) {
			s.Logger.Warn("cannot unmount an idle mount", "err", err)
		}
	}
	s.tasks.stop()
	return s.stopError
}
