package raftmeta

import (
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A leader applies before it syncs only if the log already has what it applies.
func TestCommitsUnsaved(t *testing.T) {
	entries := func(indexes ...uint64) (all []*pb.Entry) {
		for _, i := range indexes {
			all = append(all, &pb.Entry{Index: &i})
		}
		return all
	}
	for _, tc := range []struct {
		committed, unsaved []*pb.Entry
		want               bool
	}{
		{nil, entries(5), false},
		{entries(3, 4), nil, false},
		{entries(3, 4), entries(5, 6), false},
		{entries(4, 5), entries(5, 6), true},
		{entries(5, 6), entries(5, 6), true},
	} {
		if got := commitsUnsaved(&raft.Ready{CommittedEntries: tc.committed, Entries: tc.unsaved}); got != tc.want {
			t.Errorf("committed %v, unsaved %v: got %v", tc.committed, tc.unsaved, got)
		}
	}
}
