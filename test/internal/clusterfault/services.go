package clusterfault

import (
	"context"
	"math/rand/v2"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
)

// PauseMount stops a mount's daemon with SIGSTOP.
func PauseMount(m *cluster.Mount) nemesis.Fault { return toggle("pause the mount", m.Pause, m.Resume) }

// Sites returns faults of the conduit, and of each site's leader and link. It needs
// SitesSpec.Proxies.
func Sites(s *cluster.Sites) []nemesis.Fault {
	faults := []nemesis.Fault{
		toggle("pause the conduit", s.Conduit.Pause, s.Conduit.Resume),
		{Name: "crash the conduit", Inject: func(ctx context.Context, _ *rand.Rand) (nemesis.Injection, error) {
			s.Conduit.Kill()
			return nemesis.Injection{}, s.Conduit.Start(ctx)
		}},
	}
	for _, site := range []string{cluster.SiteA, cluster.SiteB} {
		leader, link := Leader(s.Site(site)), s.Conduit.Proxy(site)
		partition := toggle("partition", link.Cut, func() {
			if site == cluster.SiteB { // Site A's connections survive the partition.
				link.Drop()
			}
			link.Heal()
		})
		for _, f := range []nemesis.Fault{leader.Crash(nemesis.Range{}), leader.Pause(), partition} {
			f.Name = site + ": " + f.Name
			faults = append(faults, f)
		}
	}
	return faults
}

func toggle(name string, inject, heal func()) nemesis.Fault {
	return nemesis.Fault{Name: name, Inject: func(context.Context, *rand.Rand) (nemesis.Injection, error) {
		inject()
		return nemesis.Injection{Heal: func(context.Context) error { heal(); return nil }}, nil
	}}
}
