package reconcile

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/printable"
)

// Each step of the instance loop has its own time limit, so that a stuck request cannot prevent a
// budget stop.
const (
	requestTimeout = time.Minute     // a listing, or a change of tags
	changeTimeout  = 4 * time.Minute // creating or destroying instances
)

// fleet is the loop that manages the instances. It also starts and stops the loops of the hosts.
type fleet struct {
	w       *watcher
	all     []provider.Instance // the last listing
	creates map[string]*backoff // by node
	hosts   map[string]context.CancelFunc
	loops   sync.WaitGroup
	meter   meter
}

func newFleet(w *watcher) *fleet {
	f := &fleet{
		w: w, creates: map[string]*backoff{}, hosts: map[string]context.CancelFunc{},
		meter: meter{w: w, quotes: map[provider.Instance]quote{}},
	}
	for _, n := range w.Topology.Nodes {
		f.creates[n.Name] = new(backoff)
	}
	return f
}

// pass returns the provider's tags instead of acting, if they have a newer request.
func (f *fleet) pass(ctx context.Context) (next map[string]string) {
	request, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	tags, err := f.w.Provider.Tags(request)
	if err == nil && requestOf(tags) > requestOf(f.w.allTags()) {
		return tags
	}
	// If the listing fails, the budget applies to the last one.
	listed := f.refresh(ctx)
	if !f.w.listed() {
		return nil
	}
	metered := f.meter.charge(ctx, f.all)
	switch {
	case f.w.state() != StateUp || f.meter.exhausted():
		err = errors.Join(err, f.shutDown(ctx))
	case err == nil && listed:
		f.w.readNotices(ctx, tags[noticeTag])
		step, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()
		if err = f.destroyUnusable(step); err == nil && metered {
			f.createMissing(ctx, step)
		}
	}
	f.w.setAlarm("instances", describe("cannot manage the instances", err))
	return nil
}

// describe returns a line for an error, or "" for nil.
func describe(what string, err error) string {
	if err == nil || errors.Is(err, context.Canceled) {
		return ""
	}
	return what + ": " + printable.Error(err)
}

// refresh lists the instances, and reports whether it succeeded.
func (f *fleet) refresh(ctx context.Context) bool {
	step, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	all, err := f.w.Provider.List(step)
	f.w.setAlarm("list", describe("cannot list the instances", err))
	if err == nil {
		f.adopt(ctx, all)
	}
	return err == nil
}

// adopt publishes a listing, and runs a loop for exactly its instances. If a node has several, the
// one with its data counts, or else the oldest.
func (f *fleet) adopt(ctx context.Context, all []provider.Instance) {
	f.all = all
	byNode := map[string]provider.Instance{}
	for _, inst := range all {
		if _, taken := byNode[inst.Node]; !taken || inst.ID == f.w.tag(memberTag(inst.Node)) {
			byNode[inst.Node] = inst
		}
	}
	f.w.mu.Lock()
	old := f.w.instances
	f.w.instances = byNode
	maps.DeleteFunc(f.w.reports, func(_ string, r NodeStatus) bool { return byNode[r.Name].ID != r.Instance.ID })
	f.w.mu.Unlock()

	for _, n := range f.w.Topology.Nodes {
		was, now := old[n.Name], byNode[n.Name]
		if was.ID == now.ID {
			continue
		}
		if was.ID != "" {
			f.w.Log.Warn("the instance is gone", "node", n.Name, "instance", was.ID)
			f.hosts[n.Name]()
		}
		if now.ID != "" {
			hostCtx, stop := context.WithCancel(ctx)
			f.hosts[n.Name] = stop
			f.loops.Go(func() { newHost(f.w, n, now).run(hostCtx) })
		}
	}
}

func (f *fleet) stopHosts() {
	for _, stop := range f.hosts {
		stop()
	}
	f.loops.Wait()
}

// shutDown destroys the spot instances. It records a budget stop first, so that a later supervisor
// does not create them again.
func (f *fleet) shutDown(ctx context.Context) error {
	var recordErr error
	if f.w.state() == StateUp {
		// If this fails, the ledger still prevents new instances, and the next pass tries again.
		recordErr = f.w.setTags(ctx, map[string]string{stateTag: string(StateBudgetStop)})
	}
	if f.w.state() == StateBudgetStop || recordErr != nil {
		f.w.setAlarm("budget stop", f.meter.stopText())
	}
	for _, n := range f.w.Topology.Nodes {
		f.noteCreate(n, nil)
		f.w.setWarning("notice "+n.Name, "")
	}
	step, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := destroySpot(step, f.w.Provider, f.w.Topology, f.all); err != nil {
		return errors.Join(recordErr, err)
	}
	forget := forgetSites(f.w.Topology)
	maps.DeleteFunc(forget, func(key, _ string) bool { return f.w.tag(key) == "" })
	if len(forget) == 0 {
		return recordErr
	}
	return errors.Join(recordErr, f.w.setTags(ctx, forget))
}

// destroySpot destroys all of the listed instances but the orchestrator.
func destroySpot(ctx context.Context, p provider.Fleet, t *topology.Topology, all []provider.Instance) error {
	if ids := spotIDs(t, all); len(ids) > 0 {
		return p.Destroy(ctx, ids...)
	}
	return nil
}

func spotIDs(t *topology.Topology, all []provider.Instance) (ids []string) {
	for _, inst := range all {
		if inst.Node != t.First(topology.Orchestrator).Name {
			ids = append(ids, inst.ID)
		}
	}
	return ids
}

// destroyUnusable destroys the duplicates that a retried request can leave, and the servers of a
// site that lost one of them during its founding. Such a site has no data yet, and its bootstrap
// secret admits no replacement.
func (f *fleet) destroyUnusable(ctx context.Context) error {
	duplicates := slices.DeleteFunc(slices.Clone(f.all), func(inst provider.Instance) bool {
		used, _ := f.w.instance(inst.Node)
		return used.ID == inst.ID
	})
	if err := destroySpot(ctx, f.w.Provider, f.w.Topology, duplicates); err != nil {
		return err
	}
	for _, site := range topology.Sites {
		if err := f.abandonFounding(ctx, site); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) abandonFounding(ctx context.Context, site string) error {
	// The site must not be declared founded between this check and the destruction.
	f.w.founding.Lock()
	defer f.w.founding.Unlock()
	var remaining []provider.Instance
	lost := false
	for _, n := range f.w.Topology.Servers(site) {
		inst, exists := f.w.instance(n.Name)
		founder := f.w.tag(founderTag(n.Name))
		lost = lost || founder != "" && founder != inst.ID
		if exists {
			remaining = append(remaining, inst)
		}
	}
	if !lost || f.w.tag(foundedTag(site)) != "" {
		return nil
	}
	f.w.Log.Warn("a server was lost before the site was founded; starting again", "site", site)
	if err := destroySpot(ctx, f.w.Provider, f.w.Topology, remaining); err != nil {
		return err
	}
	// The destroyed instances must not become founders again.
	f.w.mu.Lock()
	for _, inst := range remaining {
		delete(f.w.instances, inst.Node)
		f.hosts[inst.Node]()
	}
	f.w.mu.Unlock()
	f.all = slices.DeleteFunc(f.all, func(inst provider.Instance) bool { return slices.Contains(remaining, inst) })
	return f.w.setTags(ctx, forgetSite(f.w.Topology, site))
}

// createMissing creates the instances that nodes lack. The hosts' loops run until ctx ends.
func (f *fleet) createMissing(ctx, step context.Context) {
	for _, n := range f.w.Topology.Nodes {
		retry := f.creates[n.Name]
		if inst, exists := f.w.instance(n.Name); exists || !n.Spot() {
			f.noteCreate(n, nil) // A request that failed may have had its effect.
			if time.Since(inst.Launched) > maxBackoff {
				*retry = backoff{}
			}
			continue
		}
		if n.Role == topology.Storage && f.w.tag(foundedTag(n.Site)) != "" && f.w.tag(replacingTag(n.Site)) != n.Name {
			f.setMissing(n, "lost, and its replacement has not begun")
			continue
		}
		if !retry.due(time.Now()) {
			continue
		}
		retry.attempt(time.Now())
		inst, err := f.create(step, n)
		if f.noteCreate(n, err); err != nil {
			continue
		}
		f.w.Log.Info("created an instance", "node", n.Name, "instance", inst.ID, "address", inst.Addr)
		f.adopt(ctx, append(f.all, inst))
	}
}

func (f *fleet) create(ctx context.Context, n topology.Node) (provider.Instance, error) {
	if _, err := f.meter.price(ctx, provider.Instance{Type: n.Type, Spot: n.Spot()}); err != nil {
		return provider.Instance{}, err
	}
	return f.w.Provider.Create(ctx, n)
}

// noteCreate reports the outcome of the last attempt to create a node's instance.
func (f *fleet) noteCreate(n topology.Node, err error) {
	warning, alarm, why := "", describe("cannot create "+n.Name, err), ""
	if errors.Is(err, provider.ErrNoCapacity) {
		warning, alarm = describe(fmt.Sprintf("waiting for capacity of %s for %s", n.Type, n.Name), err), ""
	}
	if err != nil {
		why = printable.Error(err)
	}
	f.w.setWarning("create "+n.Name, warning)
	f.w.setAlarm("create "+n.Name, alarm)
	f.setMissing(n, why)
}

func (f *fleet) setMissing(n topology.Node, why string) {
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	f.w.missing[n.Name] = why
}
