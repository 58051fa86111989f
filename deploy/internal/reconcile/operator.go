package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// The supervisor's files on the orchestrator.
const (
	StatusFile   = topology.StateDir + "/status.json"
	LedgerFile   = topology.StateDir + "/ledger.json"
	PricesFile   = topology.StateDir + "/prices"
	TopologyFile = topology.StateDir + "/topology.json"
)

const (
	// awaitInterval is the time between the operator's polls.
	awaitInterval = 500 * time.Millisecond
	// acknowledgeTimeout limits Down's wait for the supervisor.
	acknowledgeTimeout = time.Minute
	// watchWatchdog is how long the supervisor may publish no status before its host restarts it.
	watchWatchdog = time.Minute
)

// Operator starts, observes and stops a cluster from outside.
type Operator struct {
	Provider provider.Provider
	Topology *topology.Topology
	// Progress receives a line for each step.
	Progress func(line string)
}

// Instance returns a node's instance.
func (o Operator) Instance(ctx context.Context, node string) (provider.Instance, error) {
	if _, err := o.Topology.Node(node); err != nil {
		return provider.Instance{}, err
	}
	all, err := o.Provider.List(ctx)
	switch at := slices.IndexFunc(all, func(inst provider.Instance) bool { return inst.Node == node }); {
	case err != nil:
	case at >= 0:
		return all[at], nil
	case len(all) == 0:
		err = cfs.Errorf("", cfs.NotFound, `the cluster is not running; "cfs-dev up" starts it`)
	default:
		err = cfs.Errorf("", cfs.NotFound, `%s has no instance; see "cfs-dev status"`, node)
	}
	return provider.Instance{}, err
}

// Host returns the host of a node's instance.
func (o Operator) Host(ctx context.Context, node string) (provider.Host, error) {
	inst, err := o.Instance(ctx, node)
	if err != nil {
		return nil, err
	}
	return o.Provider.Host(inst), nil
}

// Orchestrator returns the orchestrator's host.
func (o Operator) Orchestrator(ctx context.Context) (provider.Host, error) {
	return o.Host(ctx, o.Topology.First(topology.Orchestrator).Name)
}

// Prepare creates the provider's resources and the orchestrator, unless they exist. It returns the
// orchestrator's host once that has booted.
func (o Operator) Prepare(ctx context.Context) (provider.Host, error) {
	if err := o.Provider.Prepare(ctx, o.Progress); err != nil {
		return nil, err
	}
	node := o.Topology.First(topology.Orchestrator)
	h, err := o.Orchestrator(ctx)
	if cfs.KindOf(err) == cfs.NotFound {
		o.Progress("creating the orchestrator")
		if _, err = o.Provider.Create(ctx, node); err == nil {
			h, err = o.Orchestrator(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	// A concurrent or retried request may have created another. All callers keep the oldest.
	if ids, err := o.instancesOf(ctx, node.Name); err != nil {
		return nil, err
	} else if len(ids) > 1 {
		if err := o.Provider.Destroy(ctx, ids[1:]...); err != nil {
			return nil, err
		}
	}
	for announced := false; ; announced = true {
		_, err := h.Services(ctx)
		if cfs.KindOf(err) != cfs.Unavailable {
			return h, err
		}
		if !announced {
			o.Progress("waiting for the orchestrator to boot")
		}
		if ctxtime.Sleep(ctx, awaitInterval) != nil {
			return nil, fmt.Errorf("the orchestrator is not reachable: %w", err)
		}
	}
}

func (o Operator) instancesOf(ctx context.Context, node string) (ids []string, err error) {
	all, err := o.Provider.List(ctx)
	for _, inst := range all {
		if inst.Node == node {
			ids = append(ids, inst.ID)
		}
	}
	return ids, err
}

// request records a new request with the given change of tags, and returns its number. current
// holds the tags as last read.
func (o Operator) request(ctx context.Context, current, change map[string]string) (int64, error) {
	// The time keeps the numbers growing if current is stale.
	n := max(requestOf(current)+1, time.Now().UnixMilli())
	change[requestTag] = fmt.Sprint(n)
	return n, o.Provider.SetTags(ctx, change)
}

// RequestUp records that the cluster should run, and returns the number of the request. It sets the
// limits of the budget that are not zero, and starts the services that were stopped by hand.
func (o Operator) RequestUp(ctx context.Context, budget cost.Budget) (int64, error) {
	tags, err := o.Provider.Tags(ctx)
	if err != nil {
		return 0, err
	}
	change := map[string]string{}
	if State(tags[stateTag]) == StateUp {
		err = o.startStopped(ctx)
	} else {
		// A Down or a budget stop may have been interrupted, and have left parts of the sites.
		change, err = forgetSites(o.Topology), o.destroySpot(ctx)
		change[stateTag] = string(StateUp)
	}
	if err != nil {
		return 0, err
	}
	for key, dollars := range map[string]float64{warnTag: budget.Warn, stopTag: budget.Stop} {
		if dollars != 0 {
			change[key] = fmt.Sprint(dollars)
		}
	}
	return o.request(ctx, tags, change)
}

func (o Operator) startStopped(ctx context.Context) error {
	all, err := o.Provider.List(ctx)
	for _, inst := range all {
		h := o.Provider.Host(inst)
		// The supervisor reports a host that is unreachable.
		services, _ := h.Services(ctx)
		for _, name := range slices.Sorted(maps.Keys(services)) {
			if services[name].State == provider.Stopped && name != topology.WatchService {
				o.Progress(fmt.Sprintf("starting %s/%s, which was stopped", inst.Node, name))
				err = errors.Join(err, h.Start(ctx, name))
			}
		}
	}
	return err
}

// Up starts the supervisor on a prepared orchestrator with the given flags, and waits until the
// cluster is ready. It never leaves the supervisor stopped, because nothing else enforces the
// budget.
func (o Operator) Up(ctx context.Context, orchestrator provider.Host, flags []string, budget cost.Budget) (*Status, error) {
	err := orchestrator.Install(ctx, provider.Service{
		Name: topology.WatchService, Args: slices.Concat([]string{"cfs-dev", "watch"}, o.Provider.WatchArgs(), flags),
		Notify: true, Watchdog: watchWatchdog, Restart: true,
	})
	if err != nil {
		return nil, err
	}
	request, err := o.RequestUp(ctx, budget)
	if err != nil {
		return nil, err
	}
	services, err := orchestrator.Services(ctx)
	if err != nil {
		return nil, err
	}
	// The host restarts it with the new program and flags.
	old := services[topology.WatchService].PID
	if old != 0 {
		err = orchestrator.Signal(ctx, topology.WatchService, syscall.SIGTERM)
	} else {
		err = orchestrator.Start(ctx, topology.WatchService)
	}
	if err != nil {
		return nil, err
	}
	return o.Await(ctx, func(ctx context.Context) (*Status, error) {
		status, pid, err := readStatus(ctx, orchestrator)
		if err == nil && (pid == old || status.Request < request) {
			return nil, errors.New("the supervisor has not seen the request yet")
		}
		return status, err
	})
}

// Await reports progress until the cluster is ready. It fails if an alarm is raised or ctx ends.
func (o Operator) Await(ctx context.Context, read func(context.Context) (*Status, error)) (*Status, error) {
	done := map[string]bool{}
	var waitingFor string
	var alarmSince time.Time
	for {
		status, err := read(ctx)
		switch {
		case err == nil:
			o.announce(status, done)
			if status.Ready {
				return status, nil
			}
			if waitingFor = firstLines(status.Pending()); len(status.Alarms) == 0 {
				alarmSince = time.Time{}
			} else if alarmSince.IsZero() {
				alarmSince = time.Now()
			}
			// An alarm about a failed request clears at the supervisor's next pass.
			if len(status.Alarms) > 0 && (status.State != StateUp || time.Since(alarmSince) > 3*instanceInterval) {
				return status, errors.New(strings.Join(status.Alarms, "; "))
			}
		case ctx.Err() == nil:
			waitingFor = printable.Error(err)
		}
		if err := ctxtime.Sleep(ctx, awaitInterval); err != nil {
			return status, fmt.Errorf("%w; the supervisor continues, and waits for: %s", context.Cause(ctx), waitingFor)
		}
	}
}

// announce reports the parts of a status that have become ready, and new warnings.
func (o Operator) announce(status *Status, done map[string]bool) {
	once := func(line string) {
		if !done[line] {
			done[line] = true
			o.Progress(line)
		}
	}
	for _, n := range status.Nodes {
		if n.Instance != nil {
			once(fmt.Sprintf("%s: instance %s at %s", n.Name, n.Instance.ID, n.Instance.Addr))
		}
		for _, svc := range n.Services {
			if svc.State == provider.Running {
				once(fmt.Sprintf("%s: %s is running", n.Name, svc.Name))
			}
		}
		for _, note := range n.Notes {
			once(n.Name + ": " + note)
		}
	}
	for _, site := range status.Sites {
		if site.Problem == "" {
			once(site.Name + ": healthy and replicating")
		}
	}
	for _, warning := range status.Warnings {
		once("warning: " + warning)
	}
}

func firstLines(lines []string) string {
	const limit = 3
	if len(lines) > limit {
		lines = append(lines[:limit:limit], fmt.Sprintf("and %d more", len(lines)-limit))
	}
	return strings.Join(lines, "; ")
}

// ReadStatus returns the status that the supervisor has last published. It fails if the supervisor
// is not running.
func ReadStatus(ctx context.Context, orchestrator provider.Host) (*Status, error) {
	status, _, err := readStatus(ctx, orchestrator)
	return status, err
}

// readStatus also returns the supervisor's process ID.
func readStatus(ctx context.Context, orchestrator provider.Host) (*Status, int, error) {
	services, err := orchestrator.Services(ctx)
	if err != nil {
		return nil, 0, fmt.Errorf("reach the orchestrator: %w", err)
	}
	watch := services[topology.WatchService]
	if watch.State != provider.Running {
		return nil, 0, cfs.Errorf("", cfs.Unavailable, `the supervisor is not running; see "cfs-dev logs --agent watch", or start it with "cfs-dev up"`)
	}
	data, err := provider.Output(ctx, orchestrator, "cat", StatusFile)
	if err != nil {
		return nil, 0, err
	}
	status := new(Status)
	if err := json.Unmarshal(data, status); err != nil {
		return nil, 0, cfs.E("read "+StatusFile, cfs.Corrupt, err)
	}
	return status, watch.PID, nil
}

// Down destroys the spot instances, and keeps the orchestrator. It works even if that is
// unreachable: its supervisor then sees the request later, and destroys what it has created since.
// The error is cfs.NotFound if the cluster does not exist.
func (o Operator) Down(ctx context.Context) error {
	tags, err := o.Provider.Tags(ctx)
	if err != nil {
		return err
	}
	request, err := o.request(ctx, tags, map[string]string{stateTag: string(StateDown)})
	if err != nil {
		return err
	}
	o.awaitRequest(ctx, request)
	return o.destroySpot(ctx)
}

// awaitRequest waits until the supervisor has seen a request, if it can be reached.
func (o Operator) awaitRequest(ctx context.Context, request int64) {
	ctx, cancel := context.WithTimeout(ctx, acknowledgeTimeout)
	defer cancel()
	h, err := o.Orchestrator(ctx)
	for err == nil {
		var status *Status
		if status, err = ReadStatus(ctx, h); err == nil {
			if status.Request >= request {
				return
			}
			err = ctxtime.Sleep(ctx, awaitInterval)
		}
	}
}

// destroySpot destroys instances until only the orchestrator is listed.
func (o Operator) destroySpot(ctx context.Context) error {
	for {
		all, err := o.Provider.List(ctx)
		ids := spotIDs(o.Topology, all)
		if err != nil || len(ids) == 0 {
			return err
		}
		o.Progress("terminating " + units.Count(len(ids), "instance"))
		if err := o.Provider.Destroy(ctx, ids...); err != nil {
			return err
		}
	}
}

// Remove destroys everything. The orchestrator goes first, so that it creates nothing more.
func (o Operator) Remove(ctx context.Context) error {
	ids, err := o.instancesOf(ctx, o.Topology.First(topology.Orchestrator).Name)
	if err == nil && len(ids) > 0 {
		// If this is interrupted, a later Up must not trust the remains.
		err = o.Provider.SetTags(ctx, map[string]string{stateTag: string(StateDown)})
		err = errors.Join(err, o.Provider.Destroy(ctx, ids...))
	}
	if err != nil {
		o.Progress("cannot terminate the orchestrator first: " + printable.Error(err))
	}
	return o.Provider.Remove(ctx)
}
