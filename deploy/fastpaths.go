package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/report"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/printable"
)

type (
	// FastPath says whether hosts use an optional feature of the kernel or the hardware.
	FastPath = report.FastPath
	// Limit says whether the instances allow a target to be met.
	Limit = report.Limit
)

// hostTimeout limits a request to a host that only adds to a log or a report.
const hostTimeout = 20 * time.Second

// plannedPaths returns the fast paths that a new cluster is set up for.
func (c *Cluster) plannedPaths() []FastPath {
	kernel, source := "unknown", `"cfs doctor" checks this machine`
	raw, device := "off", "a device file"
	if c.cfg.Provider == AWS {
		raw, device, source = "on", "the whole instance store, as /dev/ngXnY", "depends on --image"
		if cmp.Or(c.cfg.Image, DefaultImage) == DefaultImage {
			kernel, source = "on", "the image has a newer kernel"
		}
	}
	client := c.op.Topology.First(topology.FUSEClient).Name
	return []FastPath{
		{Node: client, Name: "fuse-io-uring", State: "off", Detail: "the mount uses /dev/fuse, the default"},
		{Node: client, Name: "passthrough", State: kernel, Detail: "from " + topology.CacheDir + "; needs Linux 6.9; " + source},
		{Node: "servers", Name: "device-engine", State: kernel, Detail: "io_uring"},
		{Node: "servers", Name: "nvme-passthrough", State: raw, Detail: device},
	}
}

// observedPaths asks the FUSE client and the servers for their fast paths.
func (c *Cluster) observedPaths(ctx context.Context) (all []FastPath) {
	t := c.op.Topology
	for _, n := range append(t.WithRole(topology.FUSEClient), t.WithRole(topology.Storage)...) {
		paths, err := c.pathsOf(ctx, n)
		if err != nil {
			paths = []FastPath{{Name: "all", State: "unknown", Detail: printable.Error(err)}}
		}
		for _, path := range paths {
			path.Node = n.Name
			all = append(all, path)
		}
	}
	return all
}

func (c *Cluster) pathsOf(ctx context.Context, n topology.Node) ([]FastPath, error) {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	h, err := c.op.Host(ctx, n.Name)
	if err != nil {
		return nil, err
	}
	var doctor struct {
		Kernel      string
		Host, Mount []FastPath
	}
	if n.Role == topology.FUSEClient {
		err := queryJSON(ctx, h, &doctor, "cfs", "doctor", topology.FUSEMount)
		return doctor.Mount, err
	}
	var status admin.Status
	if err := cmp.Or(queryJSON(ctx, h, &doctor, "cfs", "doctor"), queryJSON(ctx, h, &status, "cfs", "admin", "status", "--server", topology.AdminSocket)); err != nil {
		return nil, err
	}
	device := FastPath{Name: "nvme-passthrough", State: "unknown", Detail: "the server reports no device"}
	for _, d := range status.Devices {
		if d.Node != c.op.Topology.Number(n.Name) || d.Report == nil {
			continue
		}
		kind, err := provider.Output(ctx, h, "env", "LC_ALL=C", "stat", "-L", "--printf=%F", "--", d.Report.Path)
		if err != nil {
			return nil, err
		}
		device.State, device.Detail = "off", fmt.Sprintf("%s is a %s, on Linux %s", d.Report.Path, kind, doctor.Kernel)
		if string(kind) == "character special file" {
			device.State = "on"
		}
	}
	return append(slices.DeleteFunc(doctor.Host, func(p FastPath) bool { return p.Name != "device-engine" }), device), nil
}

// queryJSON runs a command with --json. It ignores the exit status if the output is valid.
func queryJSON(ctx context.Context, h provider.Host, result any, args ...string) error {
	out, err := provider.Output(ctx, h, append(args, "--json")...)
	if invalid := json.Unmarshal(out, result); invalid != nil {
		return cmp.Or(err, invalid)
	}
	return nil
}

// limits compares the instances' bandwidth and prices with the targets. A local cluster has none.
func (c *Cluster) limits(ctx context.Context, perDay float64) ([]Limit, error) {
	if c.bandwidths == nil {
		return nil, nil
	}
	gbps, err := c.bandwidths(ctx)
	if err != nil {
		return nil, err
	}
	limits := report.NetworkLimits(c.op.Topology, gbps)
	if perDay > 0 {
		limits = append(limits, report.CostLimit(perDay))
	}
	return limits, nil
}
