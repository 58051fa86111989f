package kernelcache

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/claudefs/claudefs/cfs"
)

// TestTranscripts runs the transcripts in testdata. Each line is an event or a question about one
// inode. Arguments are flags, or have the form key=value.
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := &script{table: NewTable(1024), replies: map[string]*Reply{}}
			var out strings.Builder
			for line := range strings.Lines(d.Input) {
				words := strings.Fields(line)
				if result := s.step(t, words[0], words[1:]); result != nil {
					fmt.Fprintf(&out, "%s: %v\n", strings.Join(words, " "), result)
				}
			}
			return out.String()
		})
	})
}

const scriptIno = cfs.Ino(7)

type script struct {
	table   *Table
	threads Threads
	now     time.Duration
	replies map[string]*Reply
	update  SizeUpdate
	drop    Drop
}

type arguments []string

func (a arguments) has(flag string) bool { return slices.Contains(a, flag) }

func (a arguments) text(key string) string {
	for _, arg := range a {
		if value, ok := strings.CutPrefix(arg, key+"="); ok {
			return value
		}
	}
	return ""
}

// number returns 0 for an absent argument.
func (a arguments) number(key string) uint64 {
	n, _ := strconv.ParseUint(a.text(key), 10, 64)
	return n
}

func (a arguments) duration(key string) time.Duration {
	return time.Duration(a.number(key)) * time.Millisecond
}

func (a arguments) version() Version { return Version{a.number("gen"), a.number("mark")} }

func (a arguments) bytes() Range { return Range{a.number("off"), a.number("end")} }

func (a arguments) attr() *cfs.Attr {
	return &cfs.Attr{Ino: scriptIno, Mode: cfs.ModeRegular, Gen: a.number("gen"), Size: a.number("size")}
}

func (s *script) reply(a arguments) *Reply {
	name := a.text("reply")
	if s.replies[name] == nil {
		s.replies[name] = s.threads.NewReply(uint32(a.number("thread")))
	}
	return s.replies[name]
}

func (s *script) wait(replies Replies) time.Duration { return max(0, replies.Settles(s.now)-s.now) }

// step returns the answer to a question, or nil.
func (s *script) step(t *testing.T, verb string, a arguments) any {
	switch verb {
	case "sleep":
		s.now += a.duration("ms")
	case "send":
		s.reply(a).Send(s.now)
	case "request":
		s.threads.Request(uint32(a.number("thread")), s.now)
	case "distrust-all":
		s.table.DistrustPages()
	case "with-attrs":
		return len(s.table.WithAttrs(s.now))
	case "to-sweep":
		return len(slices.Collect(s.table.InSnapshot(func(k SnapshotState) bool { return k.Attrs })))
	case "records":
		s.table.Lock(scriptIno, s.now).Unlock()
		return len(s.table.shards[scriptIno].inodes)
	default:
		n := s.table.Lock(scriptIno, s.now)
		defer n.Unlock()
		event := s.events(n, a)[verb]
		if event == nil {
			t.Fatalf("unknown verb %q", verb)
		}
		return event()
	}
	return nil
}

func (s *script) events(n *Record, a arguments) map[string]func() any {
	do := func(event func()) func() any {
		return func() any {
			event()
			return nil
		}
	}
	kinds := map[string]AttrReply{"lookup": Lookup, "create": Create}
	return map[string]func() any{
		"grant-attrs": do(func() { n.GrantAttrs(kinds[a.text("kind")], s.reply(a)) }),
		"undoing": func() any {
			return fmt.Sprintf("always %v, if unknown %v", s.wait(n.Undoing().Always), s.wait(n.Undoing().IfUnknown))
		},
		"recall":   do(n.Recall),
		"recalled": func() any { return n.RecentlyRecalled() },

		"grant-entry":  func() any { return n.GrantEntry("name", s.reply(a), a.has("unlocked")) },
		"remove-entry": do(func() { n.RemoveEntry("name", s.reply(a)) }),
		"contend":      do(n.Contend),
		"entry": func() any {
			e, ok := n.Entry("name")
			if !ok {
				return "none"
			}
			return fmt.Sprintf("notify in %v, expires in %v", s.wait(e.Renewing()), e.Expires(s.now)-s.now)
		},

		"open":         do(func() { n.Open(false) }),
		"release":      do(func() { n.Release(false) }),
		"created":      do(func() { n.Created(a.attr(), a.version()) }),
		"open-drops":   do(func() { n.OpenDrops(s.reply(a)) }),
		"validate":     func() any { return n.Validate(a.version(), a.has("leased")) },
		"confirm":      do(func() { n.Confirm(a.version()) }),
		"recall-keeps": func() any { return n.RecallKeepsPages() },
		"write-back":   do(n.WriteBack),
		"read":         do(func() { n.Read(a.bytes()) }),
		"begin-drop":   do(func() { s.drop = n.BeginDrop() }),
		"end-drop":     do(func() { n.EndDrop(s.drop, true) }),
		"has-pages":    func() any { return n.HasPages() },
		"cached-write": func() any {
			n.BeginCachedWrite(a.bytes())
			defer n.EndCachedWrite()
			return map[bool]string{true: "drop its pages", false: "keep"}[n.Refilled()]
		},
		"direct-write": do(func() { n.WroteDirectly(a.bytes()) }),
		"bypassed":     func() any { return n.Bypassed() },

		"getattr": func() any {
			s.update, _ = n.BeginSizeUpdate(s.now, true)
			if !n.PrepareSize(&s.update, a.attr(), a.version(), UseSize, func() *Reply { return s.reply(a) }) {
				return "reply"
			}
			return fmt.Sprintf("wait %v, drop pages %t", s.wait(s.update.After), s.update.DropPages)
		},
		"grow": func() any {
			size, ok := n.BeginGrowth(&s.update)
			if !ok {
				return "no"
			}
			n.EndGrowth(&s.update, true)
			return size
		},
		"force": func() any {
			attr := a.attr()
			n.Force(attr, s.reply(a), a.duration("start"))
			return attr.Size
		},
		"truncate": do(func() {
			n.BeginTruncation()
			n.EndTruncation(a.attr(), s.reply(a))
		}),

		"snapshot-lookup": do(func() {
			n.CountLookups(1)
			n.GrantSnapshot(a.attr())
		}),
		"forget":     do(func() { n.CountLookups(-int64(a.number("lookups"))) }),
		"sweep":      do(func() { n.BeginSnapshotSweep(false) }),
		"fail-sweep": do(n.FailSnapshotSweep),
	}
}
