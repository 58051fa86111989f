package chaos

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/report"
	"github.com/claudefs/claudefs/deploy/internal/suite"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// Workload is the name of the only workload.
const Workload = "metadata-ops"

const (
	defaultTimeLimit = 300 * time.Second
	shortTimeLimit   = 10 * time.Second
	// drainTimeout is how long the sites may take to converge after the last fault.
	drainTimeout = 5 * time.Minute
	// maxResultBytes limits the helper's output, which includes the histories. They grow by about
	// 2 MiB a minute.
	maxResultBytes = 1 << 30
)

// driver holds the state of one run.
type driver struct {
	suite.Env
	limit  time.Duration
	kinds  []string
	plan   plan
	client provider.Host
	sites  []*injector
}

// Run runs the suite. It is a suite.Func.
func Run(ctx context.Context, env suite.Env) suite.Result {
	d, err := newDriver(env)
	if err == nil {
		err = d.connect(ctx)
	}
	if err != nil {
		return suite.Result{Status: report.Failed, Summary: err.Error()}
	}
	o := outcome{limit: d.limit, kinds: d.kinds}
	o.work, o.err = d.work(ctx)
	if o.err == nil {
		o.conflicts, o.err = d.drain(ctx)
	}
	if o.err == nil {
		o.trees = new(comparison)
		o.err = d.helper(ctx, compareStep, o.trees)
	}
	if ctx.Err() != nil {
		o.err = errInterrupted
	}
	for _, n := range d.sites {
		o.faults = append(o.faults, n.injected...)
		o.longestRecovery = max(o.longestRecovery, n.longestRecovery)
	}
	res := o.result()
	if res.Status == report.Passed {
		if err := d.helper(ctx, removeStep, new(struct{})); err != nil {
			res.Status, res.Summary = report.Failed, "remove the files: "+err.Error()
		}
		return res
	}
	logf(d.Log, "the files of this run stay in /%s at both sites", d.plan.Dir)
	if res.Artifacts, err = o.keep(d.ArtifactDir, d.plan.Seed); err != nil {
		logf(d.Log, "cannot keep the history: %v", err)
	}
	return res
}

// CheckOptions returns an error if the options name an unknown workload or nemesis.
func CheckOptions(o suite.Options) error {
	if o.Workload != "" && o.Workload != Workload {
		return fmt.Errorf("unknown workload %q: want %s", o.Workload, Workload)
	}
	for _, kind := range o.Nemeses {
		if !slices.Contains(faultKinds, kind) {
			return fmt.Errorf("unknown nemesis %q: want one of %s", kind, strings.Join(faultKinds, ", "))
		}
	}
	return nil
}

func newDriver(env suite.Env) (*driver, error) {
	o := env.Options
	if err := CheckOptions(o); err != nil {
		return nil, err
	}
	d := &driver{Env: env, limit: cmp.Or(o.TimeLimit, defaultTimeLimit)}
	if o.Short {
		d.limit = cmp.Or(o.TimeLimit, shortTimeLimit)
	}
	for _, kind := range faultKinds {
		if len(o.Nemeses) == 0 || slices.Contains(o.Nemeses, kind) {
			d.kinds = append(d.kinds, kind)
		}
	}
	d.plan = plan{Dir: "cfs-dev-test-chaos-" + time.Now().UTC().Format("20060102-150405.000"), Seed: o.Seed}
	for _, site := range topology.Sites {
		d.plan.Sites = append(d.plan.Sites, sitePlan{
			Name: site, Servers: strings.Split(env.Topology.Seeds(site), ","), IdentityDir: topology.IdentityDir(site),
		})
	}
	return d, nil
}

// connect finds the hosts and their addresses.
func (d *driver) connect(ctx context.Context) (err error) {
	clientName, conduitName := d.Topology.First(topology.Chaos).Name, d.Topology.First(topology.Conduit).Name
	if d.client, err = d.Host(ctx, clientName); err != nil {
		return err
	}
	table, err := provider.Output(ctx, d.client, "cat", "/etc/hosts")
	if err != nil {
		return fmt.Errorf("read /etc/hosts on %s: %w", clientName, err)
	}
	addrs := parseHosts(table)
	for _, site := range topology.Sites {
		n := &injector{site: site, clientAddr: addrs[clientName], conduitAddr: addrs[conduitName], log: d.Log}
		for _, node := range d.Topology.Servers(site) {
			h, err := d.Host(ctx, node.Name)
			if err != nil {
				return err
			}
			s := &server{Host: h, name: node.Name, addr: addrs[node.Name]}
			if !s.addr.IsValid() || !n.clientAddr.IsValid() || !n.conduitAddr.IsValid() {
				return fmt.Errorf(`/etc/hosts on %s is incomplete; run "cfs-dev up"`, clientName)
			}
			n.servers = append(n.servers, s)
		}
		if err := n.begin(ctx); err != nil {
			return err
		}
		d.sites = append(d.sites, n)
	}
	return nil
}

func (d *driver) helperArgs(step string) []string {
	text, _ := json.Marshal(d.plan) // strings and numbers always encode
	return []string{"cfs-dev", "helper", "chaos", step, string(text)}
}

// helper runs a step on the chaos host.
func (d *driver) helper(ctx context.Context, step string, result any) error {
	logf(d.Log, "running the step %s", step)
	out, err := provider.Output(ctx, d.client, d.helperArgs(step)...)
	if err != nil {
		return err
	}
	return decodeResult(bytes.NewReader(out), result)
}

func decodeResult(r io.Reader, result any) error {
	if err := json.NewDecoder(io.LimitReader(r, maxResultBytes)).Decode(result); err != nil {
		return fmt.Errorf("read the result of the clients: %w", err)
	}
	return nil
}

// work runs the clients, and injects faults until the time limit. It can return both results and an
// error.
func (d *driver) work(ctx context.Context) ([]siteResult, error) {
	stdin, stop := io.Pipe()
	defer stop.Close()
	stdout, w := io.Pipe()
	defer stdout.Close()
	running, exited := context.WithCancel(ctx)
	defer exited()
	done := make(chan error, 1)
	go func() {
		var stderr bytes.Buffer
		err := d.client.Run(ctx, provider.Command{Args: d.helperArgs(workStep), Stdin: stdin, Stdout: w, Stderr: io.MultiWriter(&stderr, d.Log)})
		if err != nil {
			first, _, _ := strings.Cut(stderr.String(), "\n")
			err = fmt.Errorf("the clients failed: %s (%w)", first, err)
		}
		exited()
		w.Close()
		done <- err
	}()
	var results []siteResult
	var faultErr error
	out := bufio.NewReader(stdout)
	line, err := out.ReadSlice('\n')
	if err == nil && string(line) != readyLine {
		err = fmt.Errorf("unexpected output of the clients: %q", line)
	} else if err == nil {
		faultErr = d.injectFaults(running)
		stop.Close()
		logf(d.Log, "checking the histories")
		err = decodeResult(out, &results)
	}
	stop.Close()
	_, _ = io.Copy(io.Discard, out) // a pipe without an error
	return results, cmp.Or(<-done, faultErr, err)
}

func (d *driver) injectFaults(ctx context.Context) error {
	logf(d.Log, "injecting faults for %v: %s", d.limit, strings.Join(d.kinds, ", "))
	group, ctx := errgroup.WithContext(ctx)
	for i, n := range d.sites {
		group.Go(func() error { return n.run(ctx, d.kinds, d.Options.Seed+uint64(i), d.limit) })
	}
	return group.Wait()
}

// drain waits until the sites have exchanged all changes, and checks that no server has exited. It
// returns the number of conflicts that the sites have resolved during the run.
func (d *driver) drain(ctx context.Context) (conflicts int64, err error) {
	logf(d.Log, "waiting for replication")
	var status admin.ReplicationStatus
	site := d.sites[0]
	if err := site.servers[0].admin(ctx, &status, "replication", "status", "--wait", drainTimeout.String()); err != nil {
		return 0, fmt.Errorf("the sites did not converge: %w", err)
	}
	for _, n := range d.sites {
		err = errors.Join(err, n.checkServers(ctx))
	}
	return countConflicts(&status) - site.conflicts, err
}

func countConflicts(status *admin.ReplicationStatus) (sum int64) {
	for _, n := range status.Conflicts {
		sum += int64(n)
	}
	return sum
}

func logf(w io.Writer, format string, args ...any) {
	fmt.Fprintf(w, "%s %s\n", time.Now().UTC().Format(timeLayout), fmt.Sprintf(format, args...))
}

const timeLayout = "15:04:05.000"
