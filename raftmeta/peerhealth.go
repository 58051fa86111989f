package raftmeta

import (
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/claudefs/claudefs/raftmeta/internal/diskmon"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// activeFor is how long a member counts as active after its last message. A follower answers ten
	// heartbeats a second.
	activeFor = 400 * time.Millisecond
	// stalledAfter is how long a follower may fail to append before the status reports it.
	stalledAfter = 3 * time.Second
)

// peerHealth is what the Raft messages of a member say about it. The zero value means never heard.
type peerHealth struct {
	mu    sync.Mutex
	heard time.Time
	disk  diskmon.State
	// The leader keeps these. appended is when the member's log last grew or was complete.
	match    uint64
	appended time.Time
}

func (h *peerHealth) hear(disk diskmon.State) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.heard, h.disk = time.Now(), disk
}

func (h *peerHealth) state() (silence time.Duration, disk diskmon.State) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.heard), h.disk
}

func (h *peerHealth) fitToLead() bool {
	silence, disk := h.state()
	return silence < activeFor && disk == diskmon.OK
}

func (h *peerHealth) full() bool {
	silence, disk := h.state()
	return silence < stalledAfter && disk != diskmon.OK
}

func (h *peerHealth) roomy() bool {
	silence, disk := h.state()
	return silence < stalledAfter && disk == diskmon.OK
}

// refuses reports whether the member would drop a message for lack of space.
func (h *peerHealth) refuses(m *pb.Message) bool {
	_, disk := h.state()
	return disk == diskmon.Exhausted && needsRoom(m) || disk != diskmon.OK && m.GetType() == pb.MsgSnap
}

// noteMatch records how much of the leader's log, which ends at last, the member has.
func (h *peerHealth) noteMatch(match, last uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if match > h.match || match >= last {
		h.appended = time.Now()
	}
	h.match = match
}

func (h *peerHealth) stalled() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(time.Since(h.heard), time.Since(h.appended)) > stalledAfter
}

// watchFollowers updates the peers' health from Raft's progress.
func (l *loop) watchFollowers() {
	if !l.mine {
		return
	}
	l.raft.WithProgress(func(id uint64, _ raft.ProgressType, progress tracker.Progress) {
		if p := l.n.member(leaderID(id)); p != nil {
			p.noteMatch(progress.Match, l.n.indexes.end.Load())
		}
	})
}

// otherVoters returns the other voters that match.
func (n *Node) otherVoters(match func(*peerHealth) bool) (ids []uint32) {
	for _, m := range n.roster.Load().Members {
		if p := n.member(m.ID); p != nil && !m.Learner && match(&p.peerHealth) {
			ids = append(ids, uint32(m.ID))
		}
	}
	return ids
}

// Inspect adds the condition of the replica to a server's report.
func (n *Node) Inspect(r *wirepb.InspectReply) {
	r.MetadataDiskFull, r.MetadataDiskLow = n.disk.State() != diskmon.OK, n.disk.Low()
}
