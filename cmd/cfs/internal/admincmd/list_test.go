package admincmd

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

func TestEveryNounHasList(t *testing.T) {
	// A cluster has exactly one of each of these, so there is nothing to list.
	singletons := []string{"clock", "redundancy", "replication", "shared-writes", "upgrade"}
	for _, noun := range New().Commands() {
		if !noun.HasSubCommands() || slices.Contains(singletons, noun.Name()) {
			continue
		}
		if list, _, err := noun.Find([]string{"list"}); err != nil || list == noun {
			t.Errorf("%s has no list", noun.CommandPath())
		}
	}
}

func TestListMatchesShortForm(t *testing.T) {
	f := newFake(t)
	f.sessions = []cfs.SessionInfo{{}}
	for noun, short := range map[string]string{"node": "nodes", "device": "devices", "session": "sessions", "health": "health"} {
		_, want, _ := runAdmin(t, "--server", f.addrs[1], short)
		if code, got, stderr := runAdmin(t, "--server", f.addrs[1], noun, "list"); code != 0 || got != want {
			t.Errorf("%s list: exit status %d, output\n%s%swant\n%s", noun, code, got, stderr, want)
		}
	}
}

func TestVoterListOmitsStorageNodes(t *testing.T) {
	f := newFake(t)
	f.m.Nodes[2].Voter = false
	_, stdout, stderr := runAdmin(t, "--server", f.addrs[1], "--json", "voter", "list")
	var doc struct{ Nodes []admin.Node }
	if err := json.Unmarshal([]byte(stdout), &doc); err != nil {
		t.Fatalf("%v: %s", err, stderr)
	}
	if len(doc.Nodes) != 2 || doc.Nodes[0].ID != 1 || doc.Nodes[1].ID != 2 {
		t.Errorf("got %+v, want nodes 1 and 2", doc.Nodes)
	}
}
