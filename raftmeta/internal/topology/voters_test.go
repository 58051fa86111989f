package topology

import (
	"context"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const testCommit = 10 * maxLag

// fixedRaft reports a fixed progress, and records the member that it removes.
type fixedRaft struct {
	Raft
	progress map[cfs.NodeID]Progress
	removed  cfs.NodeID
}

func (r *fixedRaft) Progress(context.Context) (map[cfs.NodeID]Progress, uint64, error) {
	return r.progress, testCommit, nil
}

func (r *fixedRaft) RemoveMember(_ context.Context, id cfs.NodeID) error {
	r.removed = id
	return nil
}

type fixedRoster struct {
	control.Log
	roster control.Roster
}

func (l *fixedRoster) Roster() *control.Roster { return &l.roster }

// Node 1 leads, and node 4 has been promoted to replace node 2.
func TestReplacedVoterStaysWhileQuorumNeedsIt(t *testing.T) {
	up, down, lagging := Progress{Match: testCommit, Active: true}, Progress{Match: testCommit}, Progress{Match: 1, Active: true}
	for name, test := range map[string]struct {
		progress map[cfs.NodeID]Progress
		removed  cfs.NodeID
	}{
		"all are up":               {map[cfs.NodeID]Progress{2: up, 4: up}, 2},
		"new voter is down":        {map[cfs.NodeID]Progress{2: up, 4: down}, 0},
		"new voter lags":           {map[cfs.NodeID]Progress{2: up, 4: lagging}, 0},
		"old voter is down":        {map[cfs.NodeID]Progress{2: down, 3: up, 4: up}, 2},
		"one other voter is down":  {map[cfs.NodeID]Progress{2: up, 3: down, 4: up}, 2},
		"both other ones are down": {map[cfs.NodeID]Progress{2: up, 3: down, 4: down}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			members := []fsm.Member{{ID: 1}, {ID: 2}, {ID: 4, Replaces: 2}}
			if _, ok := test.progress[3]; ok {
				members = append(members, fsm.Member{ID: 3})
			}
			raft := &fixedRaft{progress: test.progress}
			s := &Service{cfg: Config{NodeID: 1}, raft: raft, log: &fixedRoster{roster: control.Roster{Members: members}}}
			if err := s.PromoteLearners(t.Context()); err != nil || raft.removed != test.removed {
				t.Errorf("removed node %d with error %v, want node %d", raft.removed, err, test.removed)
			}
		})
	}
}
