package admin_test

import (
	"context"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// collect returns the changes up to the end of the sequence, and its error.
func collect(journal iter.Seq2[cfs.Change, error]) (changes []cfs.Change, last error) {
	for change, err := range journal {
		if last = err; err == nil {
			changes = append(changes, change)
		}
	}
	return changes, last
}

func TestJournalResumesAndAcknowledges(t *testing.T) {
	withCluster(t, testJournalResumesAndAcknowledges)
}

func testJournalResumesAndAcknowledges(t *testing.T, cluster *testcluster.Cluster) {
	ctx, c := t.Context(), cluster.Admin
	_, err := collect(c.Journal(ctx, admin.Position{}))
	wantKind(t, "journal without a consumer", err, cfs.NotFound)
	wantKind(t, "acknowledgement of index 0", c.Ack(ctx, "a", 0), cfs.Usage)
	wantKind(t, "acknowledgement without a consumer", c.Ack(ctx, "a", 1), cfs.NotFound)
	_, err = c.AddConsumer(ctx, "a")
	wantKind(t, "add", err, cfs.KindOK)
	_, err = c.AddConsumer(ctx, "a")
	wantKind(t, "second add", err, cfs.Exists)

	cluster.MustMkdir("first", "second", "third")
	cluster.MustMkdir("last")
	all, err := collect(c.Journal(ctx, admin.Position{}))
	if err != nil || len(all) < 4 {
		t.Fatalf("%d changes, error %v", len(all), err)
	}
	for i, change := range all {
		if rest, err := collect(c.Journal(ctx, admin.After(change))); err != nil || !reflect.DeepEqual(append(all[:i+1:i+1], rest...), all) {
			t.Errorf("after change %d of %d: %d more changes, error %v", i, len(all), len(rest), err)
		}
	}

	end := admin.After(all[len(all)-1])
	wantKind(t, "acknowledgement beyond the log", c.Ack(ctx, "a", end.Index+1e6), cfs.Invalid)
	wantKind(t, "acknowledgement", c.Ack(ctx, "a", end.Index), cfs.KindOK)
	if consumers, err := c.Consumers(ctx); err != nil || len(consumers) != 1 || consumers[0].Index != end.Index {
		t.Errorf("consumers %+v, error %v; want index %d", consumers, err, end.Index)
	}
	_, err = collect(c.Journal(ctx, end))
	wantKind(t, "resume at the acknowledged position", err, cfs.KindOK)
	_, err = collect(c.Journal(ctx, admin.Position{Index: 1}))
	wantKind(t, "read before the start", err, cfs.Stale)
	_, err = c.RemoveConsumer(ctx, "a")
	wantKind(t, "remove", err, cfs.KindOK)
	_, err = c.RemoveConsumer(ctx, "a")
	wantKind(t, "second remove", err, cfs.NotFound)
}

func TestFollowJournal(t *testing.T) { withCluster(t, testFollowJournal) }

func testFollowJournal(t *testing.T, cluster *testcluster.Cluster) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := cluster.Admin.AddConsumer(ctx, "a")
	wantKind(t, "add", err, cfs.KindOK)

	// Each directory is created only after the previous one was read.
	cluster.MustMkdir("0")
	var names []string
	for change, e := range cluster.Admin.FollowJournal(ctx, admin.Position{}) {
		if err = e; change.Kind != cfs.OpCreate {
			continue
		}
		if names = append(names, change.Name); len(names) < 3 {
			cluster.MustMkdir(fmt.Sprint(len(names)))
		} else {
			cancel()
		}
	}
	wantKind(t, "last item", err, cfs.Canceled)
	if !slices.Equal(names, []string{"0", "1", "2"}) {
		t.Errorf("created %q", names)
	}
}
