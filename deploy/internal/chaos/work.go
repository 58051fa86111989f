package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/verify/linear"
)

const (
	// sharedClients is the number of each site's clients in the shared directory.
	sharedClients = 2
	sharedName    = "shared"
	// searchTimeout limits the check of one history of about a hundred operations.
	searchTimeout = time.Minute
	// maxPages limits the visualizations for each site.
	maxPages = 3
)

// siteResult is the result of the work at one site.
type siteResult struct {
	Name              string
	Checked, Open     int      // operations that were judged, and those with an unknown outcome
	Illegal, TimedOut []string // keys of histories
	Error             string   // the first other problem of the linearizability workload
	Expired           int      // sessions
	Shared            int      // successful changes of the shared directory
	SharedError       string
	Files             map[string][]byte // the history and its visualizations
}

// siteWork is the workload of one site.
type siteWork struct {
	name     string
	clients  []*client.Client
	sessions []cfs.SessionID
	begun    time.Time
	linear   *linear.Work
	shared   []*sharedWorker
}

func work(ctx context.Context, p plan, stdin io.Reader, stdout io.Writer) ([]siteResult, error) {
	if err := createDirs(ctx, p); err != nil {
		return nil, err
	}
	var sites []*siteWork
	for i, s := range p.Sites {
		w := &siteWork{name: s.Name}
		defer w.close()
		if err := w.setUp(ctx, s, p.Dir, rand.New(rand.NewPCG(p.Seed, uint64(len(p.Sites)+i)))); err != nil {
			return nil, err
		}
		sites = append(sites, w)
	}
	if _, err := io.WriteString(stdout, readyLine); err != nil {
		return nil, err
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, stdin) // an error also means that the driver has gone
		stop()
	}()
	var running sync.WaitGroup
	for i, w := range sites {
		running.Go(func() { w.linear.Run(working, p.Seed+uint64(i)) })
		for _, s := range w.shared {
			running.Go(func() { s.run(working) })
		}
	}
	running.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var results []siteResult
	for _, w := range sites {
		results = append(results, w.finish())
	}
	return results, nil
}

// createDirs creates the run's directory and the shared one at the first site.
func createDirs(ctx context.Context, p plan) error {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	return p.Sites[0].with(ctx, func(c *client.Client) error {
		top, err := mkdir(ctx, c, cfs.RootIno, p.Dir)
		if err == nil {
			_, err = mkdir(ctx, c, top, sharedName)
		}
		return err
	})
}

func mkdir(ctx context.Context, c *client.Client, parent cfs.Ino, name string) (cfs.Ino, error) {
	a, err := c.Create(ctx, cfs.Cred{}, parent, name, cfs.ModeDir|0o755, 0, "", true)
	return a.Ino, err
}

// awaitName waits until a name has been replicated.
func awaitName(ctx context.Context, c *client.Client, parent cfs.Ino, name string) (cfs.Ino, error) {
	for {
		a, err := c.Lookup(ctx, parent, name)
		if !errors.Is(err, cfs.NotFound) || ctxtime.Sleep(ctx, pollInterval) != nil {
			return a.Ino, err
		}
	}
}

func (w *siteWork) setUp(ctx context.Context, s sitePlan, dir string, rng *rand.Rand) error {
	var own, shared cfs.Ino
	bounded, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	err := s.with(bounded, func(c *client.Client) error {
		top, err := awaitName(bounded, c, cfs.RootIno, dir)
		if err == nil {
			shared, err = awaitName(bounded, c, top, sharedName)
		}
		if err == nil {
			own, err = mkdir(bounded, c, top, s.Name)
		}
		return err
	})
	if err != nil {
		return err
	}
	for i := range linear.Clients + sharedClients {
		// Write-behind is linearizable as long as the client and its session survive.
		c, err := s.connect(ctx, i%2 == 0)
		if err != nil {
			return err
		}
		c.ContinueAfterLosses() // The result counts expired sessions.
		w.clients, w.sessions = append(w.clients, c), append(w.sessions, c.Session())
		if i >= linear.Clients {
			w.shared = append(w.shared, &sharedWorker{c: c, root: shared, rng: rand.New(rand.NewPCG(rng.Uint64(), 0))})
		}
	}
	w.begun, w.linear = time.Now(), linear.NewWork(own, w.clients[:linear.Clients])
	return nil
}

// close commits the clients' changes and ends their sessions.
func (w *siteWork) close() error {
	var group errgroup.Group // if the site is down, each client waits for its timeout
	for _, c := range w.clients {
		group.Go(func() error { return closeClient(c) })
	}
	w.clients = nil
	return group.Wait()
}

// finish closes the clients and checks the history.
func (w *siteWork) finish() siteResult {
	res := siteResult{Name: w.name}
	for i, c := range w.clients {
		if c.Session() != w.sessions[i] {
			res.Expired++
		}
	}
	closeErr := w.close()
	for _, s := range w.shared {
		res.Shared += s.changes
		res.SharedError = cmp.Or(res.SharedError, firstLine(s.err))
	}
	history := w.linear.History()
	verdict := history.Check(searchTimeout)
	res.Illegal, res.TimedOut, res.Open = verdict.Illegal, verdict.TimedOut, len(history)-history.Completed()
	for _, n := range verdict.Judged {
		res.Checked += n
	}
	text := fmt.Appendf(nil, "# history, client, call and return in ns after %s UTC, operation\n", w.begun.UTC().Format(timeLayout))
	res.Files = map[string][]byte{w.name + "-history.txt": append(text, history.Text()...)}
	err := cmp.Or(w.linear.Err(), closeErr, verdict.Err())
	for _, key := range verdict.Illegal[:min(len(verdict.Illegal), maxPages)] {
		page, pageErr := history.Parts()[key].HTML(searchTimeout)
		res.Files[w.name+"-"+strings.ReplaceAll(key, "/", "-")+".html"] = page
		err = cmp.Or(err, pageErr)
	}
	res.Error = firstLine(err)
	return res
}

func firstLine(err error) string {
	if err == nil {
		return ""
	}
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}
