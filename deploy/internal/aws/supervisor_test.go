package aws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/ec2"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/local"
	"github.com/claudefs/claudefs/deploy/internal/machinetest"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/providertest"
	"github.com/claudefs/claudefs/deploy/internal/reconcile"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/testkit"
)

// lab gives each instance of moto, which boots nothing, a host of the local provider.
type lab struct {
	local *local.Provider
	mu    sync.Mutex
	hosts map[string]provider.Instance // by the ID in moto
}

// hybrid is the AWS provider with the hosts of a lab.
type hybrid struct {
	provider.Fleet
	lab      *lab
	topology *topology.Topology
}

// List also boots the hosts of new instances, and destroys those of terminated ones.
func (h hybrid) List(ctx context.Context) ([]provider.Instance, error) {
	h.lab.mu.Lock()
	defer h.lab.mu.Unlock()
	all, err := h.Fleet.List(ctx)
	if err != nil {
		return nil, err
	}
	ctx = context.WithoutCancel(ctx)
	gone := maps.Clone(h.lab.hosts)
	for _, inst := range all {
		delete(gone, inst.ID)
	}
	for id, host := range gone {
		delete(h.lab.hosts, id)
		err = errors.Join(err, h.lab.local.Destroy(ctx, host.ID))
	}
	for i, inst := range all {
		if _, booted := h.lab.hosts[inst.ID]; !booted && err == nil {
			node, _ := h.topology.Node(inst.Node)
			h.lab.hosts[inst.ID], err = h.lab.local.Create(ctx, node)
		}
		all[i].Addr = h.lab.hosts[inst.ID].Addr
	}
	return all, err
}

func (h hybrid) Create(ctx context.Context, node topology.Node) (provider.Instance, error) {
	inst, err := h.Fleet.Create(ctx, node)
	if err != nil {
		return inst, err
	}
	all, err := h.List(ctx)
	if i := slices.IndexFunc(all, func(o provider.Instance) bool { return o.ID == inst.ID }); i >= 0 {
		inst = all[i]
	}
	return inst, err
}

func (h hybrid) Destroy(ctx context.Context, ids ...string) error {
	return errors.Join(h.Fleet.Destroy(ctx, ids...), errorOf(h.List(ctx)))
}

func (h hybrid) Host(inst provider.Instance) provider.Host {
	h.lab.mu.Lock()
	defer h.lab.mu.Unlock()
	return h.lab.local.Host(h.lab.hosts[inst.ID])
}

func pricesFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "prices")
	must(t, os.WriteFile(path, []byte("c7a.2xlarge on-demand 0.41\ni4i.2xlarge spot 0.1\nc7a.xlarge spot 0.05\nt3.medium spot 0.01\n"), 0o644))
	return path
}

// supervised is a cluster whose supervisor runs in the test's process.
type supervised struct {
	t      *testing.T
	op     reconcile.Operator
	open   func(*tap) provider.Provider
	tap    *tap // of the supervisor
	ledger string
	status atomic.Pointer[reconcile.Status]
}

// watch starts a supervisor, and returns a function that ends it.
func (s *supervised) watch(stopDollars float64) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	s.status.Store(new(reconcile.Status))
	cfg := reconcile.Config{
		Provider: s.open(s.tap), Topology: s.op.Topology, LedgerPath: s.ledger, Budget: cost.Budget{Warn: cost.DefaultWarn, Stop: stopDollars},
		Publish: func(status reconcile.Status) { s.status.Store(&status) }, Log: slog.New(slog.NewTextHandler(s.t.Output(), nil)),
	}
	done := make(chan error)
	go func() { done <- reconcile.Watch(ctx, cfg) }()
	stop = sync.OnceFunc(func() {
		cancel()
		must(s.t, <-done)
	})
	s.t.Cleanup(stop)
	return stop
}

func (s *supervised) await(what string, holds func(*reconcile.Status) bool) {
	s.t.Helper()
	testkit.EventuallyWithin(s.t, 5*time.Minute, what, func() bool { return holds(s.status.Load()) }, func() string {
		status := s.status.Load()
		return fmt.Sprintf("%q, alarms %q", status.Pending(), status.Alarms)
	})
}

func (s *supervised) nodes() (names []string) {
	for _, inst := range value(s.op.Provider.List(s.t.Context()))(s.t) {
		names = append(names, inst.Node)
	}
	return names
}

func (s *supervised) shell(node, script string) string {
	return providertest.Shell(s.t, value(s.op.Host(s.t.Context(), node))(s.t), script)
}

func count(actions []string, action string) int {
	return len(slices.DeleteFunc(slices.Clone(actions), func(a string) bool { return a != action }))
}

func TestMotoSupervisor(t *testing.T) {
	moto, ctx := startMoto(t), t.Context()
	dir := value(os.MkdirTemp("/var/tmp", "cfs-aws-"))(t)
	hosts := value(local.New(ctx, local.Config{Dir: dir, Name: "test", BinDir: machinetest.Need(t, "AWS_TEST_BIN")}))(t)
	t.Cleanup(func() { must(t, errors.Join(hosts.Remove(context.Background()), os.RemoveAll(dir))) })
	must(t, hosts.Prepare(ctx, quiet))
	operatorTap := newTap(t, moto)
	cfg, prices := testConfig(t, "test", moto), value(cost.LoadPrices(pricesFile(t)))(t)
	l := &lab{local: hosts, hosts: map[string]provider.Instance{}}
	s := &supervised{t: t, tap: newTap(t, moto), ledger: filepath.Join(t.TempDir(), "ledger.json")}
	s.open = func(tp *tap) provider.Provider {
		cfg.Endpoint = tp.url
		p := open(t, cfg).Parts()
		p.Fleet = hybrid{prices.Wrap(p.Fleet), l, cfg.Topology}
		return p
	}
	s.op = reconcile.Operator{Provider: s.open(operatorTap), Topology: cfg.Topology, Progress: quiet}

	// Another cluster has a spot instance, and a third instance has no tag.
	other := open(t, testConfig(t, "other", moto))
	must(t, other.Prepare(ctx, quiet))
	must(t, errorOf(other.Create(ctx, cfg.Topology.Gateway())))
	untagged := other.launchRequest(cfg.Topology.Gateway(), other.prepared, testRegion+"a", nil)
	untagged.TagSpecifications = nil
	must(t, errorOf(other.ec2.RunInstances(ctx, untagged)))
	foreign := inventory(t, other)

	t.Log("an interrupted up")
	operatorTap.interrupt(t, 10, func(ctx context.Context) error { return errorOf(s.op.Prepare(ctx)) })
	must(t, errorOf(s.op.Prepare(ctx)))
	value(s.op.RequestUp(ctx, cost.Budget{}))(t)
	// The first supervisor dies after it has launched a third instance, whose ID it never learns.
	s.tap.interrupt(t, 3, func(ctx context.Context) error {
		stop := s.watch(cost.DefaultStop)
		<-ctx.Done()
		stop()
		return ctx.Err()
	})
	stop := s.watch(cost.DefaultStop)
	s.await("the cluster", func(status *reconcile.Status) bool { return status.Ready })
	if nodes := s.nodes(); len(nodes) != 10 || distinct(nodes) != 10 {
		t.Fatalf("the instances are %q, want one for each node", nodes)
	}
	sum := s.shell("client-fuse", "cd "+topology.FUSEMount+"; head -c 8M /dev/urandom >file; sync file; sha256sum <file")

	t.Log("a spot interruption")
	victim := value(s.op.Instance(ctx, "storage-a-2"))(t)
	must(t, errorOf(other.ec2.TerminateInstances(ctx, &ec2.TerminateInstancesInput{InstanceIds: []string{victim.ID}})))
	s.await("the replacement", func(status *reconcile.Status) bool {
		return status.Ready && !slices.ContainsFunc(status.Nodes, func(n reconcile.NodeStatus) bool { return n.Instance.ID == victim.ID })
	})
	if got := s.shell("chaos-1", "sha256sum <"+topology.FUSEMount+"/file"); got != sum {
		t.Errorf("after the replacement, the file has the sum %s, want %s", got, sum)
	}
	stop()
	actions := s.tap.take()

	t.Log("a budget stop")
	stop = s.watch(1e-6)
	s.await("the budget stop", func(*reconcile.Status) bool { return len(s.nodes()) == 1 })
	stop()
	// Even with a higher limit, a new supervisor launches nothing in its first passes.
	stop = s.watch(cost.DefaultStop)
	actions = append(actions, s.tap.take()...)
	var later []string
	s.await("three passes", func(status *reconcile.Status) bool {
		later = append(later, s.tap.take()...)
		return count(later, "ec2:DescribeInstances") > 3 && status.State == reconcile.StateBudgetStop && strings.Contains(strings.Join(status.Alarms, ""), "budget stop")
	})
	stop()
	if n := count(later, "ec2:RunInstances"); n > 0 {
		t.Errorf("the supervisor launched %d instances after the budget stop", n)
	}
	wantStrings(t, "after the budget stop", s.nodes(), "orchestrator")
	left := inventory(t, other)
	wantStrings(t, "missing foreign resources", slices.DeleteFunc(slices.Clone(foreign), func(line string) bool { return slices.Contains(left, line) }))

	t.Log("up again, and down")
	orchestrator := value(s.op.Instance(ctx, "orchestrator"))(t)
	must(t, errorOf(s.op.Prepare(ctx)))
	value(s.op.RequestUp(ctx, cost.Budget{}))(t)
	stop = s.watch(cost.DefaultStop)
	s.await("the second cluster", func(status *reconcile.Status) bool { return status.Ready })
	stop()
	must(t, s.op.Down(ctx))
	wantStrings(t, "after down", listIDs(t, s.op.Provider), orchestrator.ID)
	must(t, s.op.Remove(ctx))
	wantStrings(t, "after down --all", inventory(t, other), foreign...)

	wantAllowed(t, "the orchestrator", other.orchestratorPolicy("", other.prepared), slices.Concat(actions, later, s.tap.take()))
	wantAllowed(t, "the operator", operatorPolicy(t), operatorTap.take())
}
