package api

import (
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/claudefs/claudefs/admin"
)

// reusePerThousandGroups is how long a status serves further requests. The cost of a status grows
// with the cluster, so this bounds the load that any number of dashboards put on the leader. The
// status of a cluster with fewer groups is never reused.
const reusePerThousandGroups = 500 * time.Millisecond

// surveys shares the cluster's status between requests. The zero value is ready.
type surveys struct {
	running singleflight.Group
	last    atomic.Pointer[survey]
}

type survey struct {
	status  *admin.Status
	expires time.Time
}

// get returns a recent status, which the caller must not modify. It calls fetch if there is none.
func (s *surveys) get(fetch func() (*admin.Status, error)) (*admin.Status, error) {
	if last := s.last.Load(); last != nil && time.Now().Before(last.expires) {
		return last.status, nil
	}
	shared, err, _ := s.running.Do("", func() (any, error) {
		status, err := fetch()
		if err == nil {
			s.last.Store(&survey{status, time.Now().Add(time.Duration(len(status.Groups)/1000) * reusePerThousandGroups)})
		}
		return status, err
	})
	return shared.(*admin.Status), err
}

// invalidate makes the next request fetch a new status.
func (s *surveys) invalidate() { s.last.Store(nil) }
