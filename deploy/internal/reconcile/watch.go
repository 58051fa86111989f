package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// The intervals between passes. Each loop but that of the instances asks only the hosts.
const (
	hostInterval     = time.Second
	siteInterval     = 3 * time.Second
	instanceInterval = 5 * time.Second
)

// Config configures Watch.
type Config struct {
	Provider   provider.Provider
	Topology   *topology.Topology
	LedgerPath string
	Budget     cost.Budget // applies until a request sets another
	// Command is the shell command with which the operator reaches this cluster, for alarms.
	Command string
	// Publish receives the status once a second.
	Publish func(Status)
	Log     *slog.Logger
	// ServiceLog receives the messages about dead and hung services. The default is Log.
	ServiceLog *slog.Logger
}

// watcher holds what the loops share.
type watcher struct {
	Config

	// tagMu is held while tags are written, so that the provider and tags change in the same order.
	tagMu sync.Mutex
	// founding is held while a site's founding is begun, completed or abandoned.
	founding sync.Mutex

	mu        sync.Mutex
	tags      map[string]string
	instances map[string]provider.Instance // by node
	missing   map[string]string            // why a node has no instance
	reports   map[string]NodeStatus        // by instance ID
	noticed   map[string]string            // by node: the last instance that got a notice
	sites     map[string]SiteStatus
	contacts  map[string]string // by site: the node that last reported a leader
	alarms    map[string]string // by cause
	warnings  map[string]string
}

// Watch supervises a cluster until ctx ends. It fails only if it cannot read the cluster's tags at
// the start.
func Watch(ctx context.Context, cfg Config) error {
	cfg.ServiceLog = cmp.Or(cfg.ServiceLog, cfg.Log)
	tags, err := cfg.Provider.Tags(ctx)
	for err == nil && tags != nil {
		tags = serve(ctx, cfg, tags)
	}
	return err
}

// serve carries out the request in tags. It returns the tags of the next request, or nil when ctx
// ends.
func serve(ctx context.Context, cfg Config, tags map[string]string) (next map[string]string) {
	cfg.Budget = budgetOf(tags, cfg.Budget)
	cfg.Log.Info("supervising", "state", tags[stateTag], "budget_warn", cfg.Budget.Warn, "budget_stop", cfg.Budget.Stop)
	w := &watcher{
		Config: cfg, tags: map[string]string{}, missing: map[string]string{}, reports: map[string]NodeStatus{},
		sites: map[string]SiteStatus{}, contacts: map[string]string{}, noticed: map[string]string{},
		alarms: map[string]string{}, warnings: map[string]string{},
	}
	maps.Copy(w.tags, tags)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	f := newFleet(w)
	defer f.stopHosts()
	var loops sync.WaitGroup
	loops.Go(func() {
		repeat(ctx, func() time.Duration {
			if next = f.pass(ctx); next != nil {
				stop()
			}
			return instanceInterval
		})
	})
	for _, name := range topology.Sites {
		s := &site{w: w, name: name}
		loops.Go(func() { repeat(ctx, func() time.Duration { return s.pass(ctx) }) })
	}
	repeat(ctx, func() time.Duration { w.Publish(w.status()); return hostInterval })
	loops.Wait()
	return next
}

// repeat calls pass until ctx ends, and waits for the time that it returns between calls.
func repeat(ctx context.Context, pass func() time.Duration) {
	for ctx.Err() == nil && ctxtime.Sleep(ctx, pass()) == nil {
	}
}

func (w *watcher) tag(key string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tags[key]
}

func (w *watcher) allTags() map[string]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.tags)
}

func (w *watcher) state() State { return State(w.tag(stateTag)) }

// setTags writes tags. The watcher never reads them back, because a provider's reads may lag.
func (w *watcher) setTags(ctx context.Context, tags map[string]string) error {
	w.tagMu.Lock()
	defer w.tagMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := w.Provider.SetTags(ctx, tags); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.Copy(w.tags, tags)
	return nil
}

// instance returns a node's instance, if it has one.
func (w *watcher) instance(node string) (provider.Instance, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	inst, ok := w.instances[node]
	return inst, ok
}

// listed reports whether the instances have been listed at least once.
func (w *watcher) listed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.instances != nil
}

// reachable returns a node's instance, and whether it responded to its last poll.
func (w *watcher) reachable(node string) (provider.Instance, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	inst := w.instances[node]
	report, polled := w.reports[inst.ID]
	return inst, polled && report.responded
}

// complete reports whether every node has an instance that responds.
func (w *watcher) complete() bool {
	return !slices.ContainsFunc(w.Topology.Nodes, func(n topology.Node) bool {
		_, ok := w.reachable(n.Name)
		return !ok
	})
}

// running returns the host of a node, if a service is ready there.
func (w *watcher) running(node, service string) (provider.Host, bool) {
	w.mu.Lock()
	inst := w.instances[node]
	ok := slices.ContainsFunc(w.reports[inst.ID].Services, func(s ServiceStatus) bool {
		return s.Name == service && s.State == provider.Running
	})
	w.mu.Unlock()
	if !ok {
		return nil, false
	}
	return w.Provider.Host(inst), true
}

// setAlarm raises the alarm for a cause, or clears it if text is empty.
func (w *watcher) setAlarm(cause, text string) {
	w.notice(w.alarms, slog.LevelError, "alarm", cause, text)
}

// setWarning is like setAlarm, for what needs no action.
func (w *watcher) setWarning(cause, text string) {
	w.notice(w.warnings, slog.LevelWarn, "warning", cause, text)
}

func (w *watcher) notice(notices map[string]string, level slog.Level, kind, cause, text string) {
	w.mu.Lock()
	old := notices[cause]
	notices[cause] = text
	w.mu.Unlock()
	switch {
	case old == "" && text != "":
		w.Log.Log(context.Background(), level, kind+": "+text)
	case old != "" && text == "":
		w.Log.Info(fmt.Sprintf("%s cleared: %s", kind, cause))
	}
}

func (w *watcher) status() Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := Status{Time: time.Now(), State: State(w.tags[stateTag]), Request: requestOf(w.tags)}
	s.Budget, s.Alarms, s.Warnings = w.Budget, texts(w.alarms), texts(w.warnings)
	for _, n := range w.Topology.Nodes {
		inst, exists := w.instances[n.Name]
		node, reported := w.reports[inst.ID]
		switch {
		case !exists && w.missing[n.Name] != "":
			node.Problem = "no instance: " + w.missing[n.Name]
		case !exists:
			node.Problem = "no instance"
		case !reported:
			node.Problem = "not contacted yet"
		}
		if node.Node = n; exists {
			node.Instance = &inst
		}
		node.Services = append([]ServiceStatus{}, node.Services...)
		s.Nodes = append(s.Nodes, node)
	}
	for _, name := range topology.Sites {
		site, ok := w.sites[name]
		if !ok {
			site = SiteStatus{Name: name, Health: unknown, Replication: unknown, Problem: "not contacted yet"}
		}
		s.Sites = append(s.Sites, site)
	}
	s.Ready = s.State == StateUp && len(s.Pending()) == 0 && len(s.Alarms) == 0
	return s
}

// texts returns the notices that are set, in the order of their causes.
func texts(notices map[string]string) []string {
	list := []string{}
	for _, cause := range slices.Sorted(maps.Keys(notices)) {
		if notices[cause] != "" {
			list = append(list, notices[cause])
		}
	}
	return list
}
