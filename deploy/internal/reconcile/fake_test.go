package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/testkit"
)

// cloud is a provider in memory, for tests of the supervisor's decisions in simulated time. Its
// hosts run no programs. The tests in test/dev run the real ones.
type cloud struct {
	t        *testing.T
	topology *topology.Topology
	ledger   string
	stop     func() // ends the running supervisor

	mu        sync.Mutex
	instances []provider.Instance
	created   int
	tags      map[string]string
	services  map[string]map[string]provider.ServiceStatus // by instance ID
	sites     map[string]*admin.Status                     // what "cfs admin status" prints
	events    []event
	status    Status

	perHour    float64                      // of every instance
	fail       func(event string) error     // if not nil, consulted for every event
	crashes    func(node, name string) bool // if not nil, whether a service exits at once
	priceError error
	notices    []string
	staleTags  map[string]string // if not nil, what Tags returns
}

type event struct {
	at   time.Time
	text string
}

// simulate runs f in simulated time, with an orchestrator whose supervisor has not started.
func simulate(t *testing.T, f func(t *testing.T, c *cloud)) {
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) {
		top, err := topology.Phase(2)
		must(t, err)
		c := &cloud{
			t: t, topology: top, ledger: filepath.Join(t.TempDir(), "ledger.json"), stop: func() {},
			tags:     map[string]string{stateTag: string(StateUp)},
			services: map[string]map[string]provider.ServiceStatus{}, sites: map[string]*admin.Status{},
		}
		_, err = c.Create(t.Context(), top.First(topology.Orchestrator))
		must(t, err)
		defer func() { c.stop() }()
		f(t, c)
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// watch starts a supervisor, in place of the running one.
func (c *cloud) watch() {
	c.stop()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	c.stop = func() { cancel(); <-done }
	go func() {
		defer close(done)
		err := Watch(ctx, Config{
			Provider: provider.Provider{Fleet: c, Store: c}, Topology: c.topology, LedgerPath: c.ledger, Budget: cost.Budget{Warn: 26, Stop: 100},
			Command: "cfs-dev", Log: slog.New(slog.DiscardHandler),
			Publish: func(s Status) { c.with(func() { c.status = s }) },
		})
		if err != nil {
			c.t.Error(err)
		}
	}()
}

func (c *cloud) with(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// run lets time pass, and returns the last status.
func (c *cloud) run(d time.Duration) (s Status) {
	synctest.Sleep(d)
	c.with(func() { s = c.status })
	return s
}

// record adds an event. The caller holds mu.
func (c *cloud) record(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	c.events = append(c.events, event{time.Now(), text})
	if c.fail != nil {
		return c.fail(text)
	}
	return nil
}

// matching returns the events that contain text.
func (c *cloud) matching(text string) []event {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.events), func(e event) bool { return !strings.Contains(e.text, text) })
}

func (c *cloud) wantEvents(text string, want int) {
	c.t.Helper()
	if got := c.matching(text); len(got) != want {
		c.t.Fatalf("%d events with %q, want %d: %v", len(got), text, want, got)
	}
}

// lose removes a node's instance without an event.
func (c *cloud) lose(node string) {
	c.with(func() {
		c.instances = slices.DeleteFunc(c.instances, func(inst provider.Instance) bool { return inst.Node == node })
	})
}

func (c *cloud) nodes() (names []string) {
	all, _ := c.List(context.Background())
	for _, inst := range all {
		names = append(names, inst.Node)
	}
	return names
}

// report makes a site healthy and replicating, and then applies change to its status.
func (c *cloud) report(site string, change func(*admin.Status)) {
	s := &admin.Status{
		Health: admin.Health{State: admin.Healthy}, Leader: 1, AnsweredBy: 1,
		Replication: &admin.ReplicationStatus{State: admin.ReplicationStreaming},
	}
	for _, n := range c.topology.Servers(site) {
		id := c.topology.Number(n.Name)
		s.Nodes = append(s.Nodes, admin.Node{ID: id, State: "up", Voter: true})
		s.Devices = append(s.Devices, admin.Device{ID: fmt.Sprintf("%d/0", id), Node: id, State: "up", Report: new(admin.DeviceReport)})
	}
	if change != nil {
		change(s)
	}
	c.with(func() { c.sites[site] = s })
}

// up starts a supervisor, and runs until the cluster is ready.
func (c *cloud) up() {
	c.t.Helper()
	c.report(topology.SiteA, nil)
	c.report(topology.SiteB, nil)
	c.watch()
	if s := c.run(time.Minute); !s.Ready {
		c.t.Fatalf("not ready: %q, alarms %q", s.Pending(), s.Alarms)
	}
}

func (c *cloud) List(context.Context) ([]provider.Instance, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.instances), nil
}

func (c *cloud) Create(_ context.Context, n topology.Node) (provider.Instance, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.record("launch %s", n.Name); err != nil {
		return provider.Instance{}, err
	}
	c.created++
	inst := provider.Instance{
		ID: fmt.Sprint("i-", c.created), Node: n.Name, Type: n.Type, Spot: n.Spot(),
		Addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(c.created)}), Launched: time.Now(),
	}
	c.instances, c.services[inst.ID] = append(c.instances, inst), map[string]provider.ServiceStatus{}
	return inst, nil
}

func (c *cloud) Destroy(_ context.Context, ids ...string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		if at := slices.IndexFunc(c.instances, func(inst provider.Instance) bool { return inst.ID == id }); at >= 0 {
			if err := c.record("destroy %s in state %s", c.instances[at].Node, c.tags[stateTag]); err != nil {
				return err
			}
			c.instances = slices.Delete(c.instances, at, at+1)
		}
	}
	return nil
}

func (c *cloud) Tags(context.Context) (map[string]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.staleTags != nil {
		return maps.Clone(c.staleTags), nil
	}
	return maps.Clone(c.tags), nil
}

func (c *cloud) SetTags(_ context.Context, tags map[string]string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.record("tag %v", tags); err != nil {
		return err
	}
	maps.Copy(c.tags, tags)
	maps.DeleteFunc(c.tags, func(_, value string) bool { return value == "" })
	return nil
}

func (c *cloud) Secret(_ context.Context, name string) (string, error) { return "hunter2-" + name, nil }

func (c *cloud) Price(context.Context, provider.Instance) (float64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.perHour, c.priceError
}

func (c *cloud) Host(inst provider.Instance) provider.Host { return cloudHost{c: c, inst: inst} }

type cloudHost struct {
	provider.Host // the methods that the supervisor does not call
	c             *cloud
	inst          provider.Instance
}

// do calls f with the host's services, if the instance exists.
func (h cloudHost) do(f func(services map[string]provider.ServiceStatus) error) error {
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	if !slices.Contains(h.c.instances, h.inst) {
		return cfs.Errorf("", cfs.Unavailable, "the instance is gone")
	}
	return f(h.c.services[h.inst.ID])
}

// formed reports whether a site is founded, or all its servers have started. The caller holds mu.
func (c *cloud) formed(site string) bool {
	return !slices.ContainsFunc(c.instances, func(inst provider.Instance) bool {
		node, _ := c.topology.Node(inst.Node)
		return node.Role == topology.Storage && node.Site == site && c.tags[foundedTag(site)] == "" && len(c.services[inst.ID]) == 0
	})
}

func (h cloudHost) Run(_ context.Context, cmd provider.Command) error {
	return h.do(func(services map[string]provider.ServiceStatus) error {
		line, out := strings.Join(cmd.Args, " "), "{}"
		node, _ := h.c.topology.Node(h.inst.Node)
		switch {
		case strings.Contains(line, "--json status"):
			if h.c.sites[node.Site] == nil || !h.c.formed(node.Site) {
				return errors.New("no status")
			}
			return json.NewEncoder(cmd.Stdout).Encode(h.c.sites[node.Site])
		case cmd.Args[0] == "test" && services[topology.ServerService].PID == 0 && services[topology.ServerService].Exit == "":
			return &provider.ExitError{Status: 1} // Only a server that has run has files.
		case strings.Contains(line, findSamba):
			out = "installed"
		}
		if err := h.c.record("run on %s: %s", h.inst.Node, line); err != nil {
			return err
		}
		_, err := io.WriteString(cmd.Stdout, out)
		return err
	})
}

func (h cloudHost) Install(_ context.Context, svc provider.Service) error {
	return h.do(func(map[string]provider.ServiceStatus) error {
		return h.c.record("install %s/%s: %s %s", h.inst.Node, svc.Name, strings.Join(svc.Args, " "), svc.Env)
	})
}

func (h cloudHost) Start(_ context.Context, name string) error {
	return h.do(func(services map[string]provider.ServiceStatus) error {
		services[name] = provider.ServiceStatus{State: provider.Running, PID: len(h.c.events)}
		if h.c.crashes != nil && h.c.crashes(h.inst.Node, name) {
			services[name] = provider.ServiceStatus{State: provider.Dead, Exit: "exit status 1"}
		}
		return h.c.record("start %s/%s.", h.inst.Node, name)
	})
}

func (h cloudHost) Stop(_ context.Context, name string) error {
	return h.do(func(services map[string]provider.ServiceStatus) error {
		services[name] = provider.ServiceStatus{State: provider.Stopped}
		return nil
	})
}

func (h cloudHost) Signal(_ context.Context, name string, sig syscall.Signal) error {
	return h.do(func(services map[string]provider.ServiceStatus) error {
		services[name] = provider.ServiceStatus{State: provider.Dead, Exit: sig.String()}
		return h.c.record("signal %s/%s: %v", h.inst.Node, name, sig)
	})
}

func (h cloudHost) Services(context.Context) (list map[string]provider.ServiceStatus, err error) {
	err = h.do(func(services map[string]provider.ServiceStatus) error {
		list = maps.Clone(services)
		return nil
	})
	return list, err
}

// read returns the last status, as ReadStatus does.
func (c *cloud) read(context.Context) (*Status, error) {
	s := c.run(0)
	return &s, nil
}
