package commitqueue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestTranscripts runs the transcripts in testdata. A file's name is one letter, which is also its
// inode number, and all files are in one directory.
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) (out string) {
			testkit.Bubble(t, func(t *testing.T) {
				s := newScript(t)
				for line := range strings.Lines(d.Input) {
					s.printf("> %s", strings.TrimSpace(line))
					s.step(strings.Fields(line))
					synctest.Wait()
					s.printResults()
				}
				out = s.end()
			})
			return out
		})
	})
}

const dir = cfs.RootIno

type script struct {
	t        *testing.T
	q        *Queue
	barriers map[string][]*Barrier
	commits  map[string]*Entry
	cancel   context.CancelFunc

	metadataFull atomic.Bool

	mu      sync.Mutex
	out     strings.Builder
	batches []*Batch // in flight
	results []string // of the calls that have returned in this step
	leave   func()
	ended   bool
}

func newScript(t *testing.T) *script {
	s := &script{t: t, barriers: map[string][]*Barrier{}, commits: map[string]*Entry{}}
	s.q = New(Config{
		Delay:          func() time.Duration { return 50 * time.Millisecond },
		EnoughBytes:    func() int64 { return 100 },
		MetadataFull:   s.metadataFull.Load,
		MaxClosedBytes: 1000,
		Start: func(barriers []*Barrier) {
			for _, b := range barriers {
				s.printf("start %s", b.Value)
			}
		},
		Send:     s.send,
		Blocked:  func(e *Entry) { s.printf("blocked: %s", e.Value) },
		Overtook: func() { s.printf("overtook") },
	})
	var ctx context.Context
	ctx, s.cancel = context.WithCancel(t.Context())
	go s.q.Run(ctx)
	return s
}

func (s *script) printf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		fmt.Fprintf(&s.out, format+"\n", args...)
	}
}

func (s *script) send(b *Batch) {
	if b.Err != nil {
		b.Finish(nil, b.Err, s.done)
		return
	}
	var names []string
	for _, e := range b.Entries {
		names = append(names, e.Value.(string))
	}
	s.printf("send [%s]", strings.Join(names, ", "))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = append(s.batches, b)
}

// done releases the barriers that a commit covers, as the client does.
func (s *script) done(e *Entry, _ []cfs.Result, err error) {
	if err != nil {
		s.printf("failed: %s: %s", e.Value, cfs.KindOf(err).Error())
	} else if name, ok := strings.CutPrefix(e.Value.(string), "write "); ok {
		s.release(name[:1], nil)
	}
}

func (s *script) release(name string, lost error) {
	for _, b := range s.barriers[name] {
		s.q.Release(b, lost, []cfs.User{cfs.AnyUser})
	}
	delete(s.barriers, name)
}

func (s *script) end() string {
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	s.cancel()
	synctest.Wait()
	for _, b := range s.batches {
		b.Finish(nil, cfs.E("submit", cfs.Canceled, nil), s.done)
	}
	return s.out.String()
}

func change(verb, name string) *Entry {
	i := cfs.Ino(name[0])
	e := &Entry{Inodes: []cfs.Ino{dir, i}, Value: verb + " " + name}
	switch verb {
	case "create":
		e.Ops = []cfs.Op{{Kind: cfs.OpCreate, Dir: dir, Name: name, Ino: i}}
	case "unlink":
		e.Ops, e.Victim = []cfs.Op{{Kind: cfs.OpUnlink, Dir: dir, Name: name, Ino: i}}, i
	case "rename":
		e.Ops, e.Inodes, e.Renamed = []cfs.Op{{Kind: cfs.OpRename, Dir: dir, Name: name, NewDir: dir, NewName: name + "2"}}, e.Inodes[:1], i
	}
	return e
}

// call runs a function that may wait, and prints its result.
func (s *script) call(words []string, fn func(context.Context) error) {
	go func() {
		result := "ok"
		if err := fn(s.t.Context()); err != nil {
			result = cfs.KindOf(err).Error()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.results = append(s.results, strings.Join(words, " ")+": "+result)
	}()
}

func (s *script) printResults() {
	s.mu.Lock()
	results := s.results
	s.results = nil
	s.mu.Unlock()
	for _, r := range slices.Sorted(slices.Values(results)) {
		s.printf("%s", r)
	}
}

func (s *script) step(words []string) {
	verb, name := words[0], words[min(1, len(words)-1)]
	has := func(flag string) bool { return slices.Contains(words, flag) }
	number := func() int {
		n, _ := strconv.Atoi(words[len(words)-1])
		return n
	}
	switch i := cfs.Ino(name[0]); verb {
	case "create", "unlink", "rename":
		if !s.q.Push(change(verb, name), func() bool { return true }) {
			s.printf("not queued")
		}
	case "close":
		risk := Safe
		if has("shared") {
			risk = NeedsOthers
		}
		s.barriers[name] = append(s.barriers[name], s.q.Close(i, name, int64(number()), risk))
	case "write", "return":
		s.commit(verb, name, has("and-return"))
	case "fsync":
		s.q.Expedite(s.commits[name])
	case "lose":
		s.release(name, errors.New("lost"))
	case "full":
		s.q.Stall(s.barriers[name][0], true)
	case "metadata-full":
		s.metadataFull.Store(true)
	case "statfs":
		s.call(words, func(ctx context.Context) error { return s.q.AwaitQuery(ctx, &cfs.Query{Kind: cfs.QueryStatfs}) })
	case "progress":
		s.q.Resize(s.barriers[name][0], int64(number()))
	case "throttle":
		s.call(words, s.q.Throttle)
	case "await":
		s.call(words, func(ctx context.Context) error { return s.q.Await(ctx, i) })
	case "direct":
		s.direct(words)
	case "leave":
		s.leave()
	case "reply", "refuse":
		s.reply(verb == "refuse", has("too-big"), number())
	case "sleep":
		d, err := time.ParseDuration(name)
		if err != nil {
			s.t.Fatal(err)
		}
		time.Sleep(d)
	default:
		s.t.Fatalf("unknown step %q", verb)
	}
}

func (s *script) commit(verb, name string, andReturn bool) {
	i := cfs.Ino(name[0])
	e := &Entry{Inodes: []cfs.Ino{i}, Value: verb + " " + name}
	if verb == "write" {
		e.Ops = []cfs.Op{{Kind: cfs.OpWrite, Ino: i}}
	}
	if verb == "return" || andReturn {
		e.Ops = append(e.Ops, cfs.Op{Kind: cfs.OpSurrender, Ino: i})
	}
	if s.commits[name] = e; !s.q.Commit(e, s.barriers[name], len(s.barriers[name])) {
		s.printf("not queued")
	}
}

func (s *script) direct(words []string) {
	e := change(words[1], words[2])
	s.call(words, func(ctx context.Context) error {
		leave, err := s.q.Admit(ctx, Direct{Ops: e.Ops, Inodes: e.Inodes[1:], Victim: e.Victim, Deletes: e.Victim != 0})
		s.mu.Lock()
		defer s.mu.Unlock()
		s.leave = leave
		return err
	})
}

// reply answers the oldest batch in flight.
func (s *script) reply(refuse, tooBig bool, failed int) {
	s.mu.Lock()
	b := s.batches[0]
	s.batches = s.batches[1:]
	s.mu.Unlock()
	reply := &cfs.Reply{Results: make([]cfs.Result, len(b.Ops()))}
	if tooBig {
		reply = &cfs.Reply{Kind: cfs.TooBig}
	} else if refuse {
		reply = &cfs.Reply{Kind: cfs.StaleEpoch, Failed: uint16(failed)}
	}
	b.Finish(reply, nil, s.done)
}
