package raftmeta

import "testing"

func TestTransferRightAfterQuorumCheck(t *testing.T) { inBubble(t, testTransferRightAfterQuorumCheck) }

func testTransferRightAfterQuorumCheck(t *testing.T) {
	l := newCluster(t, 3, nil).leader().node.loop
	active := func() (voters int) {
		for _, p := range l.raft.Status().Progress {
			if p.RecentActive {
				voters++
			}
		}
		return voters
	}
	successor := make(chan uint64, 1)
	l.do(func() error {
		for active() > 1 {
			l.raft.Tick()
		}
		err := l.transfer()
		successor <- l.raft.BasicStatus().LeadTransferee
		return err
	})
	if <-successor == 0 {
		t.Error("the leader found no successor")
	}
}
