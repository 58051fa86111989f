#!/usr/bin/env bash
# Writes the "go build -overlay" of the simulator's search into the directory $1, as overlay.json.
# It edits copies of standard library files so that a seed determines the order of all goroutines.
# If the overlay does not fit the installed Go, it says why and fails.
set -euo pipefail
cd -P "$(dirname "${BASH_SOURCE[0]}")/.."

# Review every edit before you change this.
reviewed=go1.27

unfit() {
  echo "sim: $1. The scripted scenarios of \"make test-all\" do not need the overlay." >&2
  exit 1
}

version=$(go env GOVERSION)
[[ $version. == "$reviewed".* ]] || unfit "the runtime overlay is written for $reviewed, and this is $version"
mkdir -p "$1"
out=$(realpath "$1") std=$(go env GOROOT)/src pairs=
rm -f "$out"/*.go.txt

# edit applies the sed script $2 to the copy of the file $1.
edit() {
  local copy=$out/${1##*/}.txt before
  if [[ ! -e $copy ]]; then
    cat "$1" >"$copy"
    pairs+=",\"$1\":\"$copy\""
  fi
  before=$(cksum <"$copy")
  sed -i "$2" "$copy"
  [[ $before != "$(cksum <"$copy")" ]] || unfit "the runtime overlay does not fit $version: $1 has no match for $2"
}

# The clock advances while a goroutine waits for a mutex.
edit "$std"/runtime/runtime2.go '/^var isIdleInSynctest/a waitReasonSyncMutexLock: true, waitReasonSyncRWMutexLock: true, waitReasonSyncRWMutexRLock: true,'
# Mutex starvation is measured in simulated time.
edit "$std"/runtime/sema.go '/^func internal_sync_nanotime/a if b := getg().bubble; b != nil { return b.now }'
# The seed decides map order, math/rand, select and the order of simultaneous timers.
edit "$std"/runtime/rand.go '/^func rand() uint64/a if getg().bubble != nil { return simRand() }'
edit "$std"/runtime/select.go 's/cheaprandn(/randn(/'
# The keys of the maps' hash function are chosen before any seed is known, so they are constants.
edit "$std"/internal/runtime/maps/runtime_alg.go 's/bootstrapRand()/uint64(i+1) * 0x9e3779b97f4a7c15/'
# A stopped timer may still be in the heap in one run and not in the next, so neither the number of
# draws nor the order may depend on that. A timer keeps its first draw, which keeps the heap sorted.
edit "$std"/runtime/time.go '/^\trand  *uint32/a simDraw uint64'
edit "$std"/runtime/time.go '/^func (t \*timer) modify(/a if t.isFake { if draw := simRand(); t.simDraw == 0 { t.simDraw = draw } }'
edit "$std"/runtime/time.go 's/\(tw\|other\)\.timer\.rand/simMix(\1.timer.simDraw + uint64(\1.when))/g'
# Real time never preempts a goroutine, and goroutines outside the bubble do not reorder it.
edit "$std"/runtime/proc.go '/^func retake(/a if simSeeded { return 0 }'
edit "$std"/runtime/proc.go 's/if pp.schedtick%61 == 0/& \&\& !simSeeded/'
edit "$std"/runtime/proc.go '/^func runqput(/a if simSeeded { next = next \&\& gp.bubble != nil }'
cat >>"$out/rand.go.txt" <<'GO'

var (
	simState  uint64
	simSeeded bool
)

// SimSeed seeds the choices that the runtime makes in a bubble. It needs GOMAXPROCS=1.
func SimSeed(seed uint64) { simState, simSeeded = seed, true }

// simRand is SplitMix64.
//
//go:nosplit
func simRand() uint64 {
	simState += 0x9e3779b97f4a7c15
	return simMix(simState)
}

//go:nosplit
func simMix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
GO
# A context cancels its children in the order of their creation, not of their addresses.
edit "$std"/context/context.go 's/map\[canceler\]struct{}/map[canceler]uint64/'
edit "$std"/context/context.go 's/children\[child\] = struct{}{}/children[child] = simOrder.Add(1)/'
edit "$std"/context/context.go 's/child := range c.children/_, child := range simSorted(c.children)/'
cat >>"$out/context.go.txt" <<'GO'

var simOrder atomic.Uint64

func simSorted(order map[canceler]uint64) (s []canceler) {
	for c := range order {
		s = append(s, c)
		for i := len(s) - 1; i > 0 && order[s[i-1]] > order[c]; i-- {
			s[i-1], s[i] = c, s[i-1]
		}
	}
	return s
}
GO
edit "$PWD"/internal/sim/simhost/runtime.go 's/^const Deterministic = false/const Deterministic = true/'
edit "$PWD"/internal/sim/simhost/runtime.go '/^func seedRuntime/s/{}/{ runtime.SimSeed(seed) }/'
echo "{\"Replace\":{${pairs#,}}}" >"$out/overlay.json"
