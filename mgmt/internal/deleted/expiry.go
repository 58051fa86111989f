package deleted

import (
	"slices"
	"time"
)

// askTimeEvery bounds how often a Log asks for the cluster's time.
const askTimeEvery = time.Minute

// expiry is the cluster's last answer about what has expired.
type expiry struct {
	before time.Time // zero if the cluster's time was in doubt
	asked  time.Time
}

// expiredBefore returns the time before which records and gaps are dropped, or the zero time. This
// machine's clock only says when to ask the cluster.
func (l *Log) expiredBefore(m *manifest) time.Time {
	local := time.Now().Add(-Retention)
	due := slices.ContainsFunc(m.Segments, func(s segment) bool { return s.Last.Before(local) }) ||
		slices.ContainsFunc(m.Gaps, func(g Gap) bool { return g.To.Before(local) })
	if !due {
		return time.Time{}
	}
	if time.Since(l.expiry.asked) >= askTimeEvery {
		l.expiry = expiry{asked: time.Now()}
		if now, err := l.cfg.TrustedTime(); err == nil {
			l.expiry.before = now.Add(-Retention)
		} else {
			l.cfg.Logger.Debug("old records of removals stay for now", "err", err)
		}
	}
	return l.expiry.before
}
