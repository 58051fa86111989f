package sim

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/linear"
)

// An allowance is a case in which a run accepts an error, skips a check or helps the cluster. Each
// could hide a bug, so a search fails if too many of its seeds need one.
type allowance struct {
	name    string
	percent float64 // of the seeds
}

var allowances []*allowance

func newAllowance(name string, percent float64) *allowance {
	a := &allowance{name, percent}
	allowances = append(allowances, a)
	return a
}

var (
	sessionLost  = newAllowance("a call failed or went unchecked after its client crashed, lost a session or was absent", 40)
	callTimedOut = newAllowance("a call timed out", 1)
	callRefused  = newAllowance("a call failed with a transient error", 1)
	gatewayRetry = newAllowance("a gateway asked for a retry", 1)
	staleHandle  = newAllowance("an NFS read met a replaced file, and began again", 5)

	// spaceAudit requires that the resource was exhausted during the call.
	noSpace         = newAllowance("a call failed on full devices", 15)
	noMetadataSpace = newAllowance("a call failed on a full metadata disk", 35)
	overQuota       = newAllowance("a call exceeded a quota", 30)

	// checkLosses requires the conflict.
	changeSuperseded = newAllowance("a call failed because of a conflict during its mount's absence", 2)

	historyUnchecked  = newAllowance("the linearizability check timed out", 2)
	progressUnchecked = newAllowance("the remaining servers were below the minimum redundancy, so progress was not checked", 1)
	usableUnknown     = newAllowance("the second site's usable state was unknown", 5)
	usableChanged     = newAllowance("a sync began or ended during a failed check of the second site", 10)
	unlinkOvertook    = newAllowance("an unlink overtook closed data on a cluster that can be full", 2)
	goroutinesLeaked  = newAllowance("goroutines leaked after a metadata disk was full", 10)

	backupsDeleted  = newAllowance("a drain needed the deletion of backups", 2)
	reclaimApproved = newAllowance("a reclaim needed approval", 4)
	// A stripe that spans both the old and the new device can leave only by being rewritten.
	restriperEnabled = newAllowance("a drain needed the restriper", 1)

	// No notification lowers the kernel's size or sets its mode, and it may discard any reply.
	missedTruncation = newAllowance("kernel limit: a reply with the size after a truncation was discarded", 25)
	wrongRefusal     = newAllowance("kernel limit: a reply with a wider permission was discarded", 17)
)

// limit returns how many of some seeds may need the allowance: its share, and two standard
// deviations.
func (a *allowance) limit(seeds int) int {
	share := a.percent / 100
	mean := share * float64(seeds)
	return int(math.Ceil(mean + 2*math.Sqrt(mean*(1-share))))
}

// usesIn counts the uses of the allowance in the text of many allowanceCounts.
func (a *allowance) usesIn(text string) (seeds, times int) {
	for _, match := range regexp.MustCompile(`\[(\d+) `+regexp.QuoteMeta(a.name)+`\]`).FindAllStringSubmatch(text, -1) {
		n, _ := strconv.Atoi(match[1]) // The pattern admits only digits.
		seeds, times = seeds+1, times+n
	}
	return seeds, times
}

// allowanceCounts counts the allowances of one run.
type allowanceCounts struct {
	mu     sync.Mutex
	byName map[string]int
}

func (c *allowanceCounts) add(a *allowance) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName == nil {
		c.byName = map[string]int{}
	}
	c.byName[a.name]++
}

func (c *allowanceCounts) String() (text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names(c.byName) {
		text += fmt.Sprintf("[%d %s]", c.byName[name], name)
	}
	return text
}

func (r *run) allow(a *allowance) {
	r.world.Log.Info("ALLOWED " + a.name)
	r.allowed.add(a)
}

// excuses reports whether the plan can cause an error on a client that keeps its session, and
// counts that allowance.
func (r *run) excuses(err error) bool {
	switch kind := cfs.KindOf(err); {
	case kind == cfs.NoSpace || kind == cfs.QuotaExceeded:
		return errors.As(err, new(explainedError)) // The audit has counted the allowance.
	case len(r.Faults) == 0 && r.Lasting == "":
		return false
	case errors.Is(err, errRetryLater):
		r.allow(gatewayRetry)
	case kind == cfs.Timeout || kind == cfs.Canceled:
		r.allow(callTimedOut)
	case linear.Indefinite(err):
		r.allow(callRefused)
	default:
		return false
	}
	return true
}

func (p *plan) canFill() bool {
	return p.has("fill") || p.has("full metadata disk") || p.has("all metadata disks full")
}

func (p *plan) hasQuotas() bool { return p.has("quota") || p.has("user quota") }

func TestAllowancesAreCountedAndLimited(t *testing.T) {
	rare := &allowance{"rare (1)", 1}
	var first, second allowanceCounts
	first.add(rare)
	first.add(rare)
	first.add(noSpace)
	second.add(rare)
	if seeds, times := rare.usesIn(first.String() + second.String()); seeds != 2 || times != 3 {
		t.Errorf("counted %d seeds and %d uses, want 2 and 3", seeds, times)
	}
	for seeds, want := range map[int]int{1: 1, 10: 1, 300: 7, 10000: 120} {
		if got := rare.limit(seeds); got != want {
			t.Errorf("the limit of %d seeds is %d, want %d", seeds, got, want)
		}
	}
}
