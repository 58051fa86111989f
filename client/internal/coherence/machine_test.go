package coherence

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/stride"
)

func (s State) String() string {
	return strings.Fields("Unknown Alone Shared Ranged Exclusive Idle Recalled Returning Immutable")[s]
}

func (a Action) String() string {
	return bitNames(uint32(a), "InvalidateInode InvalidateNames DrainPages KeepCache CommitOld CommitRanged CommitAll Surrender "+
		"DropContent RequestRange ReturnRanges AckOpen AckWrites")
}

func (r Rights) String() string {
	return bitNames(uint32(r), "OwnAttrs NoPrivileges GrantTTL BufferAttrs BufferNames OwnContent OwnEnd Unshared CachePages LeasedPages "+
		"KeepPages BufferWrites LeaseRanges BufferRanges BufferClose CloseBeforeName LocalLocks GrantReadLocks GrantWriteLocks")
}

func bitNames(bits uint32, names string) string {
	var set []string
	for i, name := range strings.Fields(names) {
		if bits&(1<<i) != 0 {
			set = append(set, name)
		}
	}
	return strings.Join(set, " ")
}

// TestTranscripts runs the transcripts in testdata. Each line is an event, or "rights".
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := &script{now: time.Unix(100, 0)}
			if d.Cmd == "snapshot" {
				s.Machine = New(cfs.Ino(7).InSnapshot(1))
			}
			var out strings.Builder
			for line := range strings.Lines(d.Input) {
				words := strings.Fields(line)
				fmt.Fprintf(&out, "%s: %s\n", strings.Join(words, " "), s.step(t, words[0], words[1:]))
			}
			return out.String()
		})
	})
}

type script struct {
	Machine
	now     time.Time
	recalls uint64 // as of the last request for a range
}

func (s *script) step(t *testing.T, verb string, args []string) string {
	has := func(flag string) bool { return slices.Contains(args, flag) }
	var a Action
	switch verb {
	case "rights":
		return s.rights(has)
	case "grant":
		s.Grant(Lease{Session: 1, Dir: has("dir")}, s.now)
	case "use":
		s.Use(s.now)
	case "recall":
		a = s.Recall()
	case "return":
		a = s.Return()
	case "release":
		a = s.Release(1 + cfs.SessionID(len(args)))
	case "tick":
		passed, err := time.ParseDuration(args[0])
		if err != nil {
			t.Fatal(err)
		}
		s.now = s.now.Add(passed)
		a = s.Tick(s.now, Usage{Busy: has("open"), Written: has("open"), FrontEndTTL: time.Second})
	case "opened":
		s.Opened(has("shared"), has("quiet"), metacache.Grant{LeaseGen: 1}.If(has("writer")), s.now)
	case "share":
		a = s.RecallShare(Share{ByWriter: has("by-writer"), Open: !has("closed"), Written: has("written"), Active: has("written") && !has("passive"), Cached: has("cached")}, s.now)
	case "keep-content":
		s.KeepContent(1)
	case "recall-content":
		s.RecallContent()
	case "write":
		a = s.WriteShared(s.Covers(0, 10), !has("random"), s.now)
		_, s.recalls = s.RangeHolder()
	case "holder":
		s.SetRangeHolder(1)
	case "grant-range":
		s.RangeRequested(s.GrantRange(stride.Pattern{End: 10}, s.recalls, s.now))
	case "recall-ranges":
		a = s.RecallRanges()
	default:
		t.Fatalf("unknown event %q", verb)
	}
	return strings.TrimSpace(fmt.Sprint(s.State(), " ", a))
}

// rights lists the rights under normal conditions, or those that the given conditions take away.
func (s *script) rights(has func(string) bool) string {
	normal := Conditions{Session: 1, SessionValid: true, StillAlone: true, RangeLeases: true, LockLeases: true, Epoch: 1}
	c := Conditions{
		Session: 1, SessionValid: !has("expired"), StillAlone: !has("recalled"), RangeLeases: !has("no-ranges"),
		HeartbeatsLate: has("late"), OutcomeUnknown: has("outcome-unknown"), Strict: has("strict"), ReadOnly: has("read-only"),
		Syncing: has("syncing"), CannotStore: has("cannot-store"), MetadataFull: has("metadata-full"),
		LockLeases: true, Epoch: 1, Active: has("active"), NoData: has("no-data"), Closing: has("closing"),
	}
	if has("new-epoch") {
		c.Epoch = 2
	}
	if has("new-session") {
		c.Session = 2
	}
	if c == normal {
		return s.Rights(&c).String()
	}
	return strings.TrimSpace("without " + (s.Rights(&normal) &^ s.Rights(&c)).String())
}

func TestLocksAreLostOnceForEachSession(t *testing.T) {
	var m Machine
	first, second := time.Unix(1, 0), time.Unix(2, 0)
	if !m.LoseLocks(5, first) || m.LoseLocks(5, second) || m.LoseLocks(4, second) {
		t.Error("only the first report of a session is new")
	}
	if s, at := m.LocksLost(); s != 5 || !at.Equal(first) {
		t.Errorf("lost in session %d at %v", s, at)
	}
}
