package sim

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simkernel"
	"github.com/claudefs/claudefs/internal/testkit"
)

// A lateRace has a mount with delayed threads use the file "f", while a prompt mount changes it.
type lateRace struct {
	name string
	// sharedDir lets the prompt mount create the directory. Otherwise the slow mount has its exclusive
	// lease, whose recall would outlast the delay of a reply that adds an inode.
	sharedDir bool
	// prepare, if set, fills the slow mount's caches. use and change then run at the same time.
	prepare, use, change func(ctx context.Context, m *mount, dir cfs.Ino) error
	// stale reports whether the slow mount misses the change afterwards.
	stale func(ctx context.Context, slow, prompt *mount, dir cfs.Ino) bool
}

func statF(ctx context.Context, m *mount, dir cfs.Ino) error {
	return errorOf(m.Lookup(ctx, root, dir, "f"))
}

// onF returns a call that looks "f" up and passes it on.
func onF(call func(ctx context.Context, m *mount, dir, file cfs.Ino) error) func(context.Context, *mount, cfs.Ino) error {
	return func(ctx context.Context, m *mount, dir cfs.Ino) error {
		a, err := m.Lookup(ctx, root, dir, "f")
		if err != nil {
			return err
		}
		return call(ctx, m, dir, a.Ino)
	}
}

// ownerRace returns the race of a call with a change of the owner of the given name.
func ownerRace(name, target string, prepare, use func(context.Context, *mount, cfs.Ino) error) lateRace {
	return lateRace{
		name: name, prepare: prepare, use: use, sharedDir: true,
		change: func(ctx context.Context, m *mount, dir cfs.Ino) error {
			for { // The slow mount may still be creating it.
				a, err := m.Lookup(ctx, root, dir, target)
				if err == nil {
					return m.SetAttr(ctx, root, a.Ino, cfs.SetUID, cfs.Attr{UID: 7})
				} else if cfs.KindOf(err) != cfs.NotFound {
					return err
				}
				time.Sleep(5 * time.Millisecond)
			}
		},
		stale: func(ctx context.Context, slow, prompt *mount, dir cfs.Ino) bool {
			a, err := prompt.Lookup(ctx, root, dir, target)
			if err == nil {
				a, err = slow.GetAttr(ctx, a.Ino) // A LOOKUP would refresh the attributes.
			}
			return err != nil || a.UID != 7
		},
	}
}

// forcedRaces have replies that get no timeout.
func forcedRaces() []lateRace {
	return []lateRace{
		ownerRace("SETATTR", "f", statF, onF(func(ctx context.Context, m *mount, _, file cfs.Ino) error {
			return m.SetAttr(ctx, root, file, cfs.SetMtime, cfs.Attr{})
		})),
		ownerRace("LINK", "f", statF, onF(func(ctx context.Context, m *mount, dir, file cfs.Ino) error {
			return m.Link(ctx, root, file, dir, "link")
		})),
	}
}

// awaitedRaces have replies that a recall waits for.
func awaitedRaces() []lateRace {
	expire := func(ctx context.Context, m *mount, dir cfs.Ino) error {
		defer time.Sleep(400 * time.Millisecond) // The entry times out, so the next LOOKUP takes no lock.
		return statF(ctx, m, dir)
	}
	return []lateRace{
		ownerRace("first LOOKUP", "f", nil, statF),
		ownerRace("READDIRPLUS", "f", nil, func(ctx context.Context, m *mount, dir cfs.Ino) error {
			return errorOf(m.ReadDir(ctx, root, dir))
		}),
		ownerRace("CREATE", "new", nil, func(ctx context.Context, m *mount, dir cfs.Ino) error {
			return m.withFile(ctx, dir, "new", os.O_WRONLY|os.O_CREATE, func(openFile) error { return nil })
		}),
		ownerRace("MKDIR", "new", nil, func(ctx context.Context, m *mount, dir cfs.Ino) error {
			return errorOf(m.Mkdir(ctx, root, dir, "new", 0o755))
		}),
		{
			name: "revalidation", prepare: expire, use: statF,
			change: func(ctx context.Context, m *mount, dir cfs.Ino) error {
				return m.Rename(ctx, root, dir, "f", dir, "renamed", 0)
			},
			stale: func(ctx context.Context, slow, _ *mount, dir cfs.Ino) bool {
				return cfs.KindOf(statF(ctx, slow, dir)) != cfs.NotFound
			},
		},
	}
}

// run repeats the race with replies that are up to delay late.
func (race lateRace) run(t *testing.T, delay time.Duration, oldKernel bool) {
	p := threeServers()
	p.ExposeKnownFaults, p.DiskLatency, p.OldKernel = true, 20*time.Microsecond, oldKernel
	p.WriteBehind = false
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		r.ReplyDelay = delay
		slow, prompt := s.newMount(), s.steady[0]
		for i := range 24 {
			ctx := within(callTimeout)
			undelayed := simkernel.Undelayed(ctx) // Only the racing call is delayed.
			maker := slow
			if race.sharedDir {
				maker = prompt
			}
			dir, err := maker.Mkdir(undelayed, root, cfs.RootIno, fmt.Sprint(i), 0o755)
			r.must(err)
			// The slow mount creates the file, because a reply has a timeout only under a lease.
			r.must(slow.writeFile(undelayed, dir, "f", 0, nil))
			time.Sleep(10 * time.Millisecond) // The RELEASE arrives, so the file can be evicted.
			slow.kernel.DropCaches()
			r.succeeds(slow.GetAttr(undelayed, dir))
			if race.prepare != nil {
				r.must(race.prepare(undelayed, slow, dir))
			}
			s.workers.Go(func() { _ = race.use(ctx, slow, dir) }) // It may come after a rename.
			time.Sleep(5 * time.Millisecond)
			r.must(race.change(ctx, prompt, dir))
			s.workers.Wait()
			if race.stale(undelayed, slow, prompt, dir) {
				r.violated("round %d: the slow mount misses the change", i)
			}
		}
	})
}

func TestLateRepliesUndoNoRecall(t *testing.T) {
	testkit.Slow(t)
	for _, race := range forcedRaces() {
		t.Run(race.name, func(t *testing.T) { race.run(t, 500*time.Millisecond, false) })
	}
	for _, race := range awaitedRaces() {
		t.Run(race.name, func(t *testing.T) { race.run(t, longestDelay, false) })
	}
	t.Run("revalidation on Linux 6.1", func(t *testing.T) {
		races := awaitedRaces()
		races[len(races)-1].run(t, longestDelay, true)
	})
}
