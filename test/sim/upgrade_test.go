package sim

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/node"
)

// startUpgrade restarts each server with all feature levels, and raises the site's level.
func (s *site) startUpgrade() {
	if s.Level == 0 {
		return
	}
	status, err := s.Admin.UpgradeStatus(within(callTimeout))
	if s.must(err); status.Level != s.Level {
		s.violated("site %s starts at level %d, want %d", s.name, status.Level, s.Level)
	}
	start, delay := time.Now(), time.Duration(s.rng.Int64N(int64(s.Duration/3)))
	s.workers.Go(func() {
		time.Sleep(delay)
		s.restartEach(func(cfg *node.Config) { cfg.Levels = cfs.SupportedLevels() })
		for err := s.finishUpgrade(); err != nil; err = s.finishUpgrade() {
			if time.Sleep(500 * time.Millisecond); time.Since(start) > settleTimeout {
				s.violated("site %s cannot finish its upgrade: %v", s.name, err)
				return
			}
		}
		if time.Since(start) < s.Duration {
			s.world.Log.Info(raisedLevel)
		}
	})
}

func (s *site) finishUpgrade() error {
	result, err := s.Admin.FinishUpgrade(within(callTimeout))
	if s.world.Log.Info("COMMAND upgrade finish", "at", s.name, "err", err); err != nil {
		return err
	}
	if result.Level != cfs.MaxLevel {
		s.violated("site %s has level %d after its upgrade", s.name, result.Level)
	}
	s.upgraded.Store(true)
	if s.WriteThrough {
		return nil
	}
	return s.Admin.SetSharedWrites(within(callTimeout), "buffered")
}

// restartEach restarts one server after another with a changed configuration.
func (s *site) restartEach(change func(*node.Config)) {
	for _, v := range s.Servers {
		release := s.claim(v)
		for ; release == nil; release = s.claim(v) {
			time.Sleep(100 * time.Millisecond)
		}
		s.world.Log.Info("COMMAND restart " + v.String())
		target{site: s}.shutDown(v)
		change(&v.Config)
		v.Start()
		_, _ = v.Node(within(2 * time.Second)) // A fault may delay it, and settle reports a failure.
		release()
	}
}

func TestUpgradeUnderLoad(t *testing.T) {
	p := threeServers()
	p.Level, p.Duration = cfs.LevelScale, 12*time.Second
	p.Workloads, p.Faults = []string{"regions", "objects", "nfs"}, []string{"memory pressure"}
	simulate(t, p, func(r *run) {
		r.execute()
		r.wantReached(raisedLevel, crossedGateway)
	})
}
