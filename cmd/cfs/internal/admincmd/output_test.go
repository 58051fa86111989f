package admincmd

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestAdminServerList(t *testing.T) {
	f := newFake(t)
	absent := "unix:" + filepath.Join(t.TempDir(), "absent")
	for _, list := range []string{absent + "," + f.addrs[3], " " + absent + ", " + f.addrs[1] + " ,", f.addrs[1] + " " + f.addrs[3]} {
		if code, out, stderr := runAdmin(t, "sessions", "--server", list); code != 0 || !strings.HasPrefix(out, "SESSION") {
			t.Errorf("--server %q: exit %d: %s%s", list, code, out, stderr)
		}
	}
	for list, want := range map[string]int{"": 2, ",": 2, f.addrs[1] + ",,": 2, "127.0.0.1:x": 2, absent + "," + absent + "2": 1} {
		if code, _, stderr := runAdmin(t, "status", "--server", list); code != want || strings.Count(stderr, "\n") != 1 {
			t.Errorf("--server %q: exit %d, want %d: %s", list, code, want, stderr)
		}
	}
}

// A server that is cut off from the leader must not hide the other servers of the list.
func TestAdminSkipsPartitionedServer(t *testing.T) { inBubble(t, testAdminSkipsPartitionedServer) }

func testAdminSkipsPartitionedServer(t *testing.T) {
	isolated, f := newFake(t), newFake(t)
	isolated.leader = 0
	code, out, stderr := runAdmin(t, "status", "--server", isolated.addrs[1]+","+f.addrs[3])
	if code != 0 || !strings.Contains(out, string(admin.Healthy)) {
		t.Errorf("exit %d: %s%s", code, out, stderr)
	}
}

func TestAdminQuotesNames(t *testing.T) { inBubble(t, testAdminQuotesNames) }

func testAdminQuotesNames(t *testing.T) {
	// Protobuf strings are valid UTF-8, so only file names can contain other bytes.
	const name, fileName = "evil\nFORGED\x1b[2J\u009b\u202e", "evil\nFORGED\x1b[2J\u009b\xff"
	f := newFake(t)
	f.sessions = []cfs.SessionInfo{{ID: 1, Name: name}}
	f.consumers = []cfs.Consumer{{Name: name, Lost: true}}
	f.changes = []cfs.Change{{Index: 1, Kind: cfs.OpCreate, Ino: 2, Dir: 1, Name: fileName}}
	f.info[dev("1/0")].Path, f.info[dev("1/0")].Failed = name, true
	f.checks[1] = &wirepb.CheckReply{Faults: 1, Examples: []string{name}}
	f.top = map[cfs.NodeID]*wirepb.TopReply{1: {}, 2: {Dirs: []*wirepb.HotDir{{Ino: 2, Ops: 1}}}, 3: {}}
	f.dirs = map[cfs.Ino]cfs.Answer{1: {Entries: []cfs.Dirent{{Name: fileName, Ino: 2}}}, 2: {Dir: cfs.Attr{Ino: 1}}}
	op := traced(7<<8, "mkdir", 0, 30*time.Millisecond, optrace.Stage{Name: optrace.NameOf(optrace.Sync)})
	f.traces = map[cfs.NodeID][]optrace.Trace{1: {{Record: op, Client: name}}}
	f.onAdmin = func(_ cfs.NodeID, r *wirepb.Admin) (*wirepb.AdminReply, error) {
		if wire.Verb(r.Verb) == wire.VerbTokenRemove {
			return nil, cfs.Errorf("", cfs.Invalid, "%s", name)
		}
		return &wirepb.AdminReply{Text: name}, nil
	}
	for _, command := range []string{
		"status", "devices", "sessions", "session expire 1", "journal consumers", "journal tail", "journal add x",
		"top --interval 1ms", "trace --filter mkdir", "fsck", "voter add 3", "device remove 2/1", "token remove x",
	} {
		for _, format := range []string{"--json=false", "--json"} {
			_, out, stderr := f.run(append(strings.Fields(command), format)...)
			out += stderr
			unsafe := func(r rune) bool { return r != '\n' && !strconv.IsGraphic(r) }
			if !strings.Contains(out, "FORGED") || strings.Contains(out, "\nFORGED") || strings.ContainsFunc(out, unsafe) || strings.ToValidUTF8(out, "") != out {
				t.Errorf("%s %s printed %q", command, format, out)
			}
		}
	}
}

func TestAdminWithoutLeader(t *testing.T) { inBubble(t, testAdminWithoutLeader) }

func testAdminWithoutLeader(t *testing.T) {
	f := newFake(t)
	f.leader = 0
	// On a slow machine, the timeout may end the first request instead of the search.
	for timeout := 100 * time.Millisecond; ; timeout *= 2 {
		code, _, stderr := f.run("sessions", "--timeout", timeout.String())
		if code == 1 && strings.Contains(stderr, "found no leader within "+timeout.String()) {
			return
		}
		if code != 1 || timeout > 10*time.Second {
			t.Fatalf("exit %d: %s", code, stderr)
		}
	}
}

func TestJournalFollowSurvivesElection(t *testing.T) { inBubble(t, testJournalFollowSurvivesElection) }

func testJournalFollowSurvivesElection(t *testing.T) {
	f := newFake(t)
	f.consumers = []cfs.Consumer{{Name: "backup"}}
	add := func(n int) {
		for range n {
			i := len(f.changes)
			f.changes = append(f.changes, cfs.Change{Index: uint64(1 + i/2), N: uint32(i % 2), Kind: cfs.OpCreate, Ino: 2})
		}
	}
	add(5) // The first page ends inside a log entry.
	queries := 0
	f.onRequest = func(_ cfs.NodeID, op wire.Op) error {
		if op != wire.OpQuery {
			return nil
		}
		switch queries++; queries {
		case 2:
			f.leader = 0
			return cfs.Unavailable
		case 5:
			f.leader = 3
		case 10:
			add(4)
		case 15:
			return cfs.Errorf("", cfs.Stale, "dropped")
		}
		return nil
	}
	code, out, stderr := f.run("journal", "tail", "--follow")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if code != 1 || !strings.Contains(stderr, "dropped") || len(lines) != 9 {
		t.Fatalf("exit %d after %d changes, want 1 after 9: %s", code, len(lines), stderr)
	}
	for i, line := range lines {
		if want := fmt.Sprintf(`{"index":%d,"n":%d,`, 1+i/2, i%2); !strings.HasPrefix(line, want) {
			t.Errorf("line %d is %s, want %s", i, line, want)
		}
	}
}
