package stream

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

var splitDirs = []string{"p", "p/in", "q"}

// splitAdmin changes the policies of a site that is cut off, and remembers what must hold after the
// merge.
type splitAdmin struct {
	*testSite
	rng *rand.Rand
	log *[]string

	quotas  map[repl.PolicyKey]uint64 // that it has set, and not lifted
	granted map[string]cfs.GrantMode  // after its last change of the grant; nil without one
	widened map[string]bool           // the directories for which it has ever allowed more
	secrets map[cfs.Ino]string        // the files that its grant never included, and their directories
	present []string                  // the secrets that still exist
}

func (x *splitAdmin) note(format string, args ...any) {
	*x.log = append(*x.log, fmt.Sprintf("site %d: ", x.number)+fmt.Sprintf(format, args...))
}

func (x *splitAdmin) modes() map[string]cfs.GrantMode {
	modes := map[string]cfs.GrantMode{}
	for _, dir := range splitDirs {
		modes[dir] = x.access("g", x.ino(dir))
	}
	return modes
}

// act makes one random change.
func (x *splitAdmin) act() {
	dir := splitDirs[x.rng.IntN(len(splitDirs))]
	switch _, state := x.replica().Policies().Volume(x.ino(dir)); x.rng.IntN(8) {
	case 0, 1, 2:
		x.changeGrant()
	case 3:
		x.writeSecret(dir)
	case 4, 5:
		x.toggleVolume(dir, state != 0)
	default:
		if state != 0 {
			x.setQuota(dir)
		}
	}
	x.reap()
	x.barrier() // The peer then applies each change by itself.
}

func (x *splitAdmin) changeGrant() {
	x.removeSecrets()
	var dirs []cfs.Ino
	for _, dir := range splitDirs {
		if x.rng.IntN(2) == 0 {
			dirs = append(dirs, x.ino(dir))
		}
	}
	before, existed := x.modes(), x.storedGrant("g") != nil
	if x.rng.IntN(5) == 0 && existed {
		x.revoke("g")
	} else {
		x.grant("g", []cfs.GrantMode{ro, rw}[x.rng.IntN(2)], dirs...)
	}
	x.granted = x.modes()
	for dir, mode := range x.granted {
		x.widened[dir] = x.widened[dir] || mode > before[dir]
	}
	x.note("the grant exists: %v, and allows %v", x.storedGrant("g") != nil, x.granted)
}

func (x *splitAdmin) writeSecret(dir string) {
	if x.modes()[dir] != cfs.GrantNone {
		return
	}
	path := fmt.Sprintf("%s/secret%d", dir, len(*x.log))
	x.note("write %s", path)
	x.sh("write " + path + " x")
	x.secrets[x.ino(path)], x.present = dir, append(x.present, path)
}

func (x *splitAdmin) removeSecrets() {
	for _, path := range x.present {
		x.sh("rm " + path)
	}
	x.present = nil
}

func (x *splitAdmin) toggleVolume(dir string, exists bool) {
	switch ino := x.ino(dir); {
	case !exists:
		x.note("mkvolume %s", dir)
		x.sh("mkvolume " + dir)
	case len(x.replica().Policies().GrantsOf(ino)) == 0:
		x.note("rmvolume %s", dir)
		x.sh("rmvolume " + dir)
		delete(x.quotas, repl.PolicyKey{Dir: ino})
		delete(x.quotas, repl.PolicyKey{Dir: ino, Kind: cfs.OwnerUser, ID: 1})
	}
}

func (x *splitAdmin) setQuota(dir string) {
	k, bytes := repl.PolicyKey{Dir: x.ino(dir)}, uint64(1+x.rng.IntN(1000))<<30
	op := quotaOp(k.Dir, bytes)
	if x.rng.IntN(2) == 0 {
		k.Kind, k.ID, op = cfs.OwnerUser, 1, userQuotaOp(k.Dir, 1, bytes)
	}
	x.note("limit %s for %d to %d GiB", dir, k.ID, bytes>>30)
	x.lead(op)
	x.quotas[k] = bytes
}

// leak returns an error if the site's grant includes a secret of the peer, although its own
// administrator has not opened that directory.
func (x *splitAdmin) leak(peer *splitAdmin) error {
	for ino, dir := range peer.secrets {
		if !x.widened[dir] && x.access("g", ino) != cfs.GrantNone {
			return fmt.Errorf("site %d shows a secret in %s", x.number, dir)
		}
	}
	return nil
}

// wider returns an error if a policy allows more than the administrator has set.
func (x *splitAdmin) wider() error {
	for k, set := range x.quotas {
		if got := x.replica().Policies().Get(k).Quota.Bytes; got == 0 || got > set {
			return fmt.Errorf("site %d has set %d GiB for %+v, but has %d", x.number, set>>30, k, got>>30)
		}
	}
	for dir, set := range x.granted {
		if got := x.modes()[dir]; got > set {
			return fmt.Errorf("site %d has granted %d for %s, but allows %d", x.number, set, dir, got)
		}
	}
	return nil
}

// Both sites make several changes during each split. TestModel checks only that they converge.
func TestSplitsWidenNoPolicy(t *testing.T) {
	for seed := range uint64(*flagSeeds / 10) {
		var log []string
		rng := rand.New(rand.NewPCG(seed, 0))
		must := func(err error) {
			if err != nil {
				t.Fatalf("seed %d: %v, after %q", seed, err, log)
			}
		}
		a, b := sharingPair(t)
		for range 3 {
			var admins [2]*splitAdmin
			for i, s := range []*testSite{a, b} {
				admins[i] = &splitAdmin{
					testSite: s, rng: rng, log: &log,
					quotas: map[repl.PolicyKey]uint64{}, widened: map[string]bool{}, secrets: map[cfs.Ino]string{},
				}
			}
			for range rng.IntN(12) {
				admins[rng.IntN(2)].act()
			}
			for i, x := range admins {
				x.removeSecrets()
				x.afterCommand = func() error { must(x.leak(admins[1-i])); return nil }
			}
			interleave(rng, a, b)
			a.afterCommand, b.afterCommand, log = nil, nil, append(log, "merge: "+wantEqualPolicies(a, b))
			must(admins[0].wider())
			must(admins[1].wider())
		}
	}
}
