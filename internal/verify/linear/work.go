package linear

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/chanlock"
)

const (
	// Clients is the number of clients that the workload is tuned for.
	Clients = 5
	// OpTimeout is how long a client waits for a response.
	OpTimeout = 3 * time.Second

	// writers is the number of clients that write as often as they read. The others mostly read.
	writers = 3
	// worldOps is the number of requests after which a new world begins.
	worldOps = 120
	// pace is a client's mean pause between requests.
	pace = 12 * time.Millisecond
)

// World is a directory, two registers and a lock.
type World struct {
	// Mtime is the file whose modification time is a register.
	Mtime cfs.Ino

	id    int
	dir   cfs.Ino
	bytes cfs.Ino // the file whose content is a register
	lock  cfs.Ino

	mu   sync.Mutex // guards inos
	inos []tagged   // the files that responses have named
}

// tagged is a file and its tag.
type tagged struct {
	tag uint64
	ino cfs.Ino
}

// NewWorld creates a world in a new subdirectory of root.
func NewWorld(ctx context.Context, c *client.Client, root cfs.Ino, id int) (*World, error) {
	var err error
	create := func(dir cfs.Ino, name string, mode uint32) cfs.Ino {
		var a cfs.Attr
		if err == nil {
			a, err = c.Create(ctx, cfs.Cred{}, dir, name, mode, 0, "", true)
		}
		return a.Ino
	}
	const dirMode, fileMode = cfs.ModeDir | 0o755, cfs.ModeRegular | 0o644
	top := create(root, fmt.Sprint("world-", id), dirMode)
	wd := &World{
		id: id, dir: create(top, "dir", dirMode), Mtime: create(top, "mtime", fileMode),
		bytes: create(top, "bytes", fileMode), lock: create(top, "lock", fileMode),
	}
	if err == nil {
		err = c.SyncDir(ctx, top) // other clients use the inode numbers without a lookup
	}
	if err == nil {
		_, err = c.SetAttr(ctx, cfs.Cred{}, wd.Mtime, cfs.SetMtime, cfs.Attr{})
	}
	if err != nil {
		return nil, err
	}
	return wd, nil
}

// some returns a file that a recent response has named, if there is one.
func (w *World) some(rng *rand.Rand) (tagged, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.inos) == 0 {
		return tagged{}, false
	}
	return w.inos[len(w.inos)-1-rng.IntN(min(len(w.inos), 6))], true
}

// saw records the tag of a file.
func (w *World) saw(a *cfs.Attr) {
	if a.Ino != 0 {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.inos = append(w.inos, tagged{uint64(a.UID), a.Ino})
	}
}

// Work runs requests and records their history. It is safe for concurrent use.
type Work struct {
	// Pause returns the time between two requests of a client. It may be replaced before Run.
	Pause func(*rand.Rand) time.Duration
	// Around calls request, and returns the error for Err. It may be replaced before Run.
	Around func(in Input, request func() error) error

	root    cfs.Ino
	clients []*client.Client
	begun   time.Time
	values  atomic.Uint64

	worldMu chanlock.Mutex // guards the next three fields, and is held across requests
	current *World
	left    int // requests until the next world
	worlds  int

	mu      sync.Mutex // guards the fields below
	history History
	errs    []error
}

// NewWork returns a workload that creates its worlds in root. Run sends from the clients.
func NewWork(root cfs.Ino, clients []*client.Client) *Work {
	pause := func(rng *rand.Rand) time.Duration { return time.Duration(rng.Int64N(int64(2 * pace))) }
	around := func(_ Input, request func() error) error { return request() }
	return &Work{Pause: pause, Around: around, root: root, clients: clients, begun: time.Now()}
}

// Clock returns the nanoseconds since NewWork, which are the times of the history.
func (w *Work) Clock() int64 { return int64(time.Since(w.begun)) }

// History returns the requests so far.
func (w *Work) History() History {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.history
}

// Err returns the errors that neither a state of the file system nor a fault can explain.
func (w *Work) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.errs...)
}

// Run sends random requests from all clients until ctx ends.
func (w *Work) Run(ctx context.Context, seed uint64) {
	var running sync.WaitGroup
	for id, c := range w.clients {
		rng := rand.New(rand.NewPCG(seed, ^uint64(id)))
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(w.Pause(rng)) {
				w.step(ctx, id, c, rng)
			}
		})
	}
	running.Wait()
}

func (w *Work) step(ctx context.Context, id int, c *client.Client, rng *rand.Rand) {
	wd, err := w.world(ctx)
	if err != nil {
		return // a fault is active, and the next step tries again
	}
	in, ino := w.choose(wd, uint64(id+1), rng)
	ctx, cancel := context.WithTimeout(ctx, OpTimeout)
	defer cancel()
	w.Do(ctx, id, c, wd, in, ino)
}

// world returns the world for the next request. The clients take turns to create one, so each of
// them sometimes starts with its exclusive leases.
func (w *Work) world(ctx context.Context) (*World, error) {
	w.worldMu.Lock()
	defer w.worldMu.Unlock()
	if w.left == 0 {
		ctx, cancel := context.WithTimeout(ctx, OpTimeout)
		defer cancel()
		w.worlds++
		next, err := NewWorld(ctx, w.clients[w.worlds%len(w.clients)], w.root, w.worlds)
		if err != nil {
			return nil, err
		}
		w.current, w.left = next, worldOps
	}
	w.left--
	return w.current, nil
}

// choose returns a random request, and the inode for a Link.
func (w *Work) choose(wd *World, owner uint64, rng *rand.Rand) (in Input, ino cfs.Ino) {
	in = Input{World: wd.id, Part: "dir", Name: rng.IntN(names), To: rng.IntN(names)}
	k := rng.IntN(20)
	if owner > writers && rng.IntN(10) > 0 {
		k = 9 + rng.IntN(9)
	}
	switch {
	case k < 4:
		in.Act, in.Value, in.To = Create, w.values.Add(1), 0
	case k < 6:
		in.Act, in.To = Unlink, 0
	case k < 7:
		file, ok := wd.some(rng)
		if !ok {
			return Input{World: wd.id, Part: "dir", Act: ReadDir}, 0
		}
		in.Act, in.Value, in.Name, ino = Link, file.tag, 0, file.ino
	case k < 9:
		in.Act = Rename
	case k < 12:
		in.Act, in.To = Lookup, 0
	case k < 13:
		in = Input{World: wd.id, Part: "dir", Act: ReadDir}
	case k < 18:
		in = Input{World: wd.id, Part: []string{"mtime", "bytes"}[rng.IntN(2)], Act: Get}
		if rng.IntN(3) == 0 && owner <= writers {
			in.Act, in.Value = Set, w.values.Add(1)
		}
	default:
		in = Input{World: wd.id, Part: "lock", Act: []Action{Lock, Unlock}[rng.IntN(2)], Value: owner}
	}
	return in, ino
}

// Do sends a request for the client with the given number, and records it. Only Link uses ino.
func (w *Work) Do(ctx context.Context, id int, c *client.Client, wd *World, in Input, ino cfs.Ino) {
	call := w.Clock()
	var out Output
	err := w.Around(in, func() (err error) {
		out, err = perform(ctx, c, wd, in, ino)
		return err
	})
	if out.Outcome == busy {
		out.Silent = w.silentSince(call, c)
	}
	w.Record(id, in, out, call)
	if err != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.errs = append(w.errs, fmt.Errorf("%d/%s: %s: %w", in.World, in.Part, describe(in, out), err))
	}
}

// silentSince returns Output.Silent for a request that a client began at the given Clock.
func (w *Work) silentSince(call int64, caller *client.Client) (owners uint64) {
	for id, c := range w.clients {
		if c != caller && c.InContactFor() <= time.Duration(w.Clock()-call) {
			owners |= 1 << (id + 1)
		}
	}
	return owners
}

// Record adds a request that began at the given Clock and has just ended.
func (w *Work) Record(id int, in Input, out Output, call int64) {
	end := w.Clock()
	if out.Outcome == unknown {
		if in.Act == Lookup || in.Act == ReadDir || in.Act == Get {
			return // it has no result and no effect
		}
		end = math.MaxInt64
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history = append(w.history, porcupine.Operation{ClientId: id, Input: in, Output: out, Call: call, Return: end})
	if in.Act == Lock && out.Outcome == unknown {
		in.Act = Undo
		w.history = append(w.history, porcupine.Operation{ClientId: id, Input: in, Output: out, Call: call, Return: end})
	}
}
