package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/aws"
	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/local"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/reconcile"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/printable"
)

// The providers.
const (
	Local = "local"
	AWS   = "aws"
)

// DefaultPhase selects the built-in topology.
const DefaultPhase = 2

// DefaultImage is the default of Config.Image.
const DefaultImage = aws.DefaultImage

// The defaults of the local provider.
const (
	DefaultDelay      = local.DefaultDelay
	DefaultDriveBytes = local.DefaultDriveBytes
)

// Config selects a cluster. Zero values select defaults.
type Config struct {
	Provider string // Local or AWS
	Name     string
	Phase    int
	// TopologyFile describes the hosts instead of Phase.
	TopologyFile string
	// Dir holds the test reports, and a local cluster's files.
	Dir string
	// PricesFile overrides the provider's prices.
	PricesFile string
	// Progress receives a line for each step of a long operation.
	Progress func(line string)

	// These fields configure a new local cluster.
	BinDir     string        // the programs; the default is the executable's directory
	Delay      time.Duration // one way, between the sites
	DriveBytes int64
	Env        []string // NAME=VALUE for every service

	// These fields configure the AWS provider.
	Region         string
	Endpoint       string   // replaces the endpoints of all services
	Image          string   // an AMI's ID, or a pattern for the names of Debian's images
	PackageDir     string   // the debs that Up uploads
	SSHFrom        []string // the networks that may reach the orchestrator
	OnOrchestrator bool     // this process runs there
}

// Cluster is a handle to a cluster, which need not exist yet.
type Cluster struct {
	cfg Config
	op  reconcile.Operator
	// plan lists the provider's resources other than instances.
	plan func(context.Context) ([]string, error)
	// bandwidths returns the Gb/s of each instance type. It is nil for a local cluster.
	bandwidths func(context.Context) (map[string]float64, error)
}

// Open returns a handle. It changes nothing.
func Open(ctx context.Context, cfg Config) (*Cluster, error) {
	t, err := loadTopology(cfg)
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, op: reconcile.Operator{Topology: t, Progress: cfg.Progress}}
	if cfg.Progress == nil {
		c.op.Progress = func(string) {}
	}
	prices := new(cost.Prices)
	if cfg.PricesFile != "" {
		if prices, err = cost.LoadPrices(cfg.PricesFile); err != nil {
			return nil, err
		}
	}
	p, err := c.openProvider(ctx)
	if err != nil {
		return nil, err
	}
	p.Fleet = prices.Wrap(p.Fleet)
	c.op.Provider = p
	return c, nil
}

func (c *Cluster) openProvider(ctx context.Context) (provider.Provider, error) {
	cfg := c.cfg
	switch cfg.Provider {
	case Local:
		c.plan = func(context.Context) ([]string, error) { return []string{"namespaces and files in " + cfg.Dir}, nil }
		p, err := local.New(ctx, local.Config{
			Dir: cfg.Dir, Name: cfg.Name, BinDir: cfg.BinDir, Delay: cfg.Delay, DriveBytes: cfg.DriveBytes, Env: cfg.Env,
		})
		if err != nil {
			return provider.Provider{}, err
		}
		return p.Parts(), nil
	case AWS:
		p, err := aws.New(ctx, aws.Config{
			Name: cfg.Name, Topology: c.op.Topology, Region: cfg.Region, Endpoint: cfg.Endpoint,
			Image: cfg.Image, Packages: cfg.PackageDir, SSHFrom: cfg.SSHFrom, OnOrchestrator: cfg.OnOrchestrator,
		})
		if err != nil {
			return provider.Provider{}, err
		}
		c.plan, c.bandwidths = p.Plan, p.Catalog.Bandwidths
		return p.Parts(), nil
	}
	return provider.Provider{}, cfs.Errorf("", cfs.Usage, "unknown provider %q: want %s or %s", cfg.Provider, Local, AWS)
}

// Close releases the handle. The cluster keeps running.
func (c *Cluster) Close() error { return c.op.Provider.Close() }

// UpOptions configures Up.
type UpOptions struct {
	// Budget changes the limits that are not zero. The others stay as an earlier Up has set them, or
	// as in DefaultBudget.
	Budget Budget
	// Command is "cfs-dev" with the flags that select this cluster. Alarms use it in the commands
	// that they print.
	Command string
}

// Up creates what is missing, and waits until the cluster is ready. If ctx ends, the supervisor
// continues by itself.
func (c *Cluster) Up(ctx context.Context, opts UpOptions) (_ *Status, err error) {
	// An unknown price must be found before anything is created.
	if _, err := c.price(ctx); err != nil {
		return nil, err
	}
	if err := c.checkTopology(ctx); err != nil {
		return nil, err
	}
	op, log := c.op, &remoteLog{ctx: ctx, path: topology.BootstrapLog, warn: c.op.Progress}
	op.Progress = func(line string) {
		c.op.Progress(line)
		fmt.Fprintln(log, printable.Escape(line))
	}
	prepare := op.Prepare
	if c.cfg.OnOrchestrator { // It has neither the packages nor the permissions.
		prepare = op.Orchestrator
	}
	orchestrator, err := prepare(ctx)
	if err != nil {
		return nil, err
	}
	log.host = orchestrator
	defer func() { log.finish("cfs-dev up", err) }()
	if err := c.publishTopology(ctx, orchestrator); err != nil {
		return nil, err
	}
	flags := []string{"--topology", reconcile.TopologyFile}
	if opts.Command != "" {
		flags = append(flags, "--command", opts.Command)
	}
	if c.cfg.PricesFile != "" {
		data, err := os.ReadFile(c.cfg.PricesFile)
		if err == nil {
			err = provider.WriteFile(ctx, orchestrator, reconcile.PricesFile, data)
		}
		if err != nil {
			return nil, fmt.Errorf("copy the prices to the orchestrator: %w", err)
		}
		flags = append(flags, "--prices", reconcile.PricesFile)
	}
	return op.Up(ctx, orchestrator, flags, opts.Budget)
}

// The supervisor's view of a cluster.
type (
	// Status describes the whole cluster.
	Status = reconcile.Status
	// NodeStatus describes one host.
	NodeStatus = reconcile.NodeStatus
)

// Status returns the supervisor's view. If the supervisor cannot be asked, the result has only the
// instances, and an alarm that says why. The error is cfs.NotFound if there is no instance.
func (c *Cluster) Status(ctx context.Context) (*Status, error) {
	all, err := c.op.Provider.List(ctx)
	if err != nil {
		return nil, err
	}
	orchestrator, err := c.op.Orchestrator(ctx)
	if len(all) == 0 {
		return nil, err
	}
	var status *Status
	if err == nil {
		if status, err = reconcile.ReadStatus(ctx, orchestrator); err == nil {
			return status, nil
		}
	}
	return reconcile.Unsupervised(c.op.Topology, all, printable.Error(err)), nil
}

// Await waits until the cluster is ready. It fails if an alarm persists or ctx ends.
func (c *Cluster) Await(ctx context.Context) (*Status, error) {
	quiet := c.op
	quiet.Progress = func(string) {}
	orchestrator, err := c.op.Orchestrator(ctx)
	if err != nil {
		return nil, err
	}
	return quiet.Await(ctx, func(ctx context.Context) (*Status, error) { return reconcile.ReadStatus(ctx, orchestrator) })
}

// Down destroys the cluster and its data. On AWS or on the orchestrator, it keeps that host
// unless all is set. It reports whether it found the cluster.
func (c *Cluster) Down(ctx context.Context, all bool) (found bool, err error) {
	_, err = c.op.Provider.Tags(ctx)
	found = cfs.KindOf(err) != cfs.NotFound
	switch {
	case all && c.cfg.OnOrchestrator:
		return found, cfs.Errorf("", cfs.Usage, "the orchestrator cannot remove itself: run this where you created the cluster")
	case all || c.cfg.Provider == Local && !c.cfg.OnOrchestrator:
		// An interrupted Up may have left resources, but no tags.
		return found, c.op.Remove(ctx)
	case found:
		return found, c.op.Down(ctx)
	}
	return false, nil
}

// ExitError reports the non-zero exit status of a command on a host.
type ExitError = provider.ExitError

// Exec runs a command on a node as root.
func (c *Cluster) Exec(ctx context.Context, node string, args []string, stdin io.Reader, stdout, stderr io.Writer) error {
	h, err := c.op.Host(ctx, node)
	if err != nil {
		return err
	}
	return h.Run(ctx, provider.Command{Args: args, Stdin: stdin, Stdout: stdout, Stderr: stderr})
}

// Stop stops the service NODE/SERVICE. The supervisor leaves it stopped until Start or Up.
func (c *Cluster) Stop(ctx context.Context, service string) error {
	h, name, err := c.service(ctx, service)
	if err != nil {
		return err
	}
	return h.Stop(ctx, name)
}

// Start starts the service NODE/SERVICE. It does not wait until that is ready.
func (c *Cluster) Start(ctx context.Context, service string) error {
	h, name, err := c.service(ctx, service)
	if err != nil {
		return err
	}
	return h.Start(ctx, name)
}

// service resolves NODE/SERVICE.
func (c *Cluster) service(ctx context.Context, service string) (provider.Host, string, error) {
	nodeName, name, ok := strings.Cut(service, "/")
	if !ok {
		return nil, "", cfs.Errorf("", cfs.Usage, "invalid service %q: want NODE/SERVICE, such as storage-a-1/server", service)
	}
	node, err := c.op.Topology.Node(nodeName)
	if err != nil {
		return nil, "", err
	}
	if names := c.op.Topology.ServiceNames(node); !slices.Contains(names, name) {
		return nil, "", cfs.Errorf("", cfs.NotFound, "%s has no service %q; it has: %s", nodeName, name, cmp.Or(strings.Join(names, ", "), "none"))
	}
	h, err := c.op.Host(ctx, nodeName)
	return h, name, err
}

// Terminate destroys a node's instance and its drive, as a spot interruption does.
func (c *Cluster) Terminate(ctx context.Context, nodeName string) error {
	return c.Interrupt(ctx, nodeName, 0)
}

// Interrupt is like Terminate, but first gives the supervisor notice for a time. If ctx ends during
// that time, it destroys the instance at once.
func (c *Cluster) Interrupt(ctx context.Context, nodeName string, notice time.Duration) error {
	node, err := c.op.Topology.Node(nodeName)
	if err != nil {
		return err
	}
	if !node.Spot() {
		return errors.New(`nothing would replace the orchestrator; use "cfs-dev down --all"`)
	}
	inst, err := c.op.Instance(ctx, nodeName)
	if err != nil {
		return err
	}
	if notice > 0 {
		if err := c.op.GiveNotice(ctx, inst.ID); err != nil {
			return err
		}
		c.op.Progress(fmt.Sprintf("%s has notice, and is terminated in %v or at SIGINT", nodeName, notice))
		_ = ctxtime.Sleep(ctx, notice) // A notice cannot be withdrawn.
		ctx = context.WithoutCancel(ctx)
	}
	return c.op.Provider.Destroy(ctx, inst.ID)
}
