package node

import (
	"cmp"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// The defaults of Timeouts. The first two are also the least safe values.
const (
	DefaultSessionTimeout  = 10 * time.Second
	DefaultElectionTimeout = 500 * time.Millisecond
	DefaultSessionLimit    = 15 * time.Minute
)

// maxElectionTimeout catches a wrong unit: the cluster stops for up to twice this long.
const maxElectionTimeout = time.Minute

// Timeouts say how soon a silent peer is given up on. Zero selects the default.
type Timeouts struct {
	// Session is how long other clients wait for a silent client's files and locks.
	Session time.Duration
	// SessionLimit is how long a silent client keeps its session if no other client needs anything.
	SessionLimit time.Duration
	// Election is the least time without a leader before a voter starts an election.
	Election time.Duration
}

func (t Timeouts) check() error {
	session := cmp.Or(t.Session, DefaultSessionTimeout)
	switch election, limit := cmp.Or(t.Election, DefaultElectionTimeout), cmp.Or(t.SessionLimit, DefaultSessionLimit); {
	case session < DefaultSessionTimeout:
		return cfs.Errorf("--session-timeout", cfs.Usage, "%s could end a session whose leases are still in use: want at least %s", session, DefaultSessionTimeout)
	case limit < session:
		return cfs.Errorf("--session-limit", cfs.Usage, "%s is below --session-timeout, which is %s", units.FormatDuration(limit), units.FormatDuration(session))
	case election < DefaultElectionTimeout:
		return cfs.Errorf("--election-timeout", cfs.Usage, "%s could elect a leader while the last one's lease holds: want at least %s", election, DefaultElectionTimeout)
	case election > maxElectionTimeout:
		return cfs.Errorf("--election-timeout", cfs.Usage, "%s exceeds the maximum of %s", units.FormatDuration(election), units.FormatDuration(maxElectionTimeout))
	}
	return nil
}
