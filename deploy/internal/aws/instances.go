package aws

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
)

// terminateTimeout is how long an instance may take to shut down.
const terminateTimeout = 15 * time.Minute

// creation is an instance that listings may still omit.
type creation struct {
	provider.Instance
	at time.Time // by this machine's clock
}

// describe returns the matching instances, in any state. Unlike a request with instance IDs, one
// with filters does not fail if an instance is unknown.
func (p *Provider) describe(ctx context.Context, filters ...types.Filter) ([]types.Instance, error) {
	return collect(ctx, ec2.NewDescribeInstancesPaginator(p.ec2, &ec2.DescribeInstancesInput{Filters: filters, MaxResults: aws.Int32(pageSize)}),
		func(page *ec2.DescribeInstancesOutput) (instances []types.Instance) {
			for _, r := range page.Reservations {
				instances = append(instances, r.Instances...)
			}
			return instances
		})
}

func terminated(inst types.Instance) bool {
	return inst.State.Name == types.InstanceStateNameTerminated
}

// ending reports whether an instance will never run again.
func ending(inst types.Instance) bool {
	return terminated(inst) || inst.State.Name == types.InstanceStateNameShuttingDown
}

func instanceOf(inst types.Instance) provider.Instance {
	addr, _ := netip.ParseAddr(aws.ToString(inst.PrivateIpAddress))
	result := provider.Instance{
		ID: aws.ToString(inst.InstanceId), Node: tagValue(inst.Tags, nodeTag), Type: string(inst.InstanceType),
		Spot: inst.InstanceLifecycle == types.InstanceLifecycleTypeSpot, Addr: addr, Launched: aws.ToTime(inst.LaunchTime),
	}
	if inst.Placement != nil {
		result.Zone = aws.ToString(inst.Placement.AvailabilityZone)
	}
	return result
}

// List implements provider.Fleet.
func (p *Provider) List(ctx context.Context) ([]provider.Instance, error) {
	found, err := p.describe(ctx, p.ours()...)
	if err != nil {
		return nil, wrap("list the instances", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.created, func(_ string, c creation) bool { return time.Since(c.at) > consistencyWindow })
	maps.DeleteFunc(p.destroyed, func(_ string, at time.Time) bool { return time.Since(at) > consistencyWindow })
	live := map[string]provider.Instance{}
	for id, c := range p.created {
		live[id] = c.Instance
	}
	for _, inst := range found {
		node := tagValue(inst.Tags, nodeTag)
		if in := p.launches[node]; in != nil && *in.ClientToken == aws.ToString(inst.ClientToken) {
			delete(p.launches, node)
		}
		if ending(inst) {
			p.forget(*inst.InstanceId)
		} else {
			live[*inst.InstanceId] = instanceOf(inst)
		}
	}
	for id := range p.destroyed {
		delete(live, id)
	}
	return slices.SortedFunc(maps.Values(live), func(a, b provider.Instance) int {
		return cmp.Or(a.Launched.Compare(b.Launched), cmp.Compare(a.ID, b.ID))
	}), nil
}

// forget records the end of an instance, which an outdated listing may still show as running. The
// caller holds mu.
func (p *Provider) forget(id string) {
	delete(p.created, id)
	p.destroyed[id] = time.Now()
	if host := p.hosts[id]; host != nil {
		host.Close()
		delete(p.hosts, id)
	}
}

// Destroy implements provider.Fleet.
func (p *Provider) Destroy(ctx context.Context, ids ...string) error {
	const op = "terminate instances"
	if len(ids) == 0 {
		return nil
	}
	found, err := p.describe(ctx, filter("instance-id", ids...))
	if err != nil {
		return wrap(op, err)
	}
	// An instance that the listing lacks may be too new for it. List must not hide that one.
	var ended []string
	targets := map[string]bool{}
	p.mu.Lock()
	for _, id := range ids {
		if _, ok := p.created[id]; ok {
			targets[id] = true
		}
	}
	p.mu.Unlock()
	for _, inst := range found {
		switch id := *inst.InstanceId; {
		case terminated(inst):
			delete(targets, id)
			ended = append(ended, id)
		case !targets[id] && tagValue(inst.Tags, clusterTag) != p.cfg.Name:
			return cfs.Errorf(op, cfs.WrongCluster, "%s does not belong to the cluster %q", id, p.cfg.Name)
		default:
			targets[id] = true
		}
	}
	if len(targets) > 0 {
		if err := p.terminate(ctx, slices.Sorted(maps.Keys(targets))); err != nil {
			return wrap(op, err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range slices.AppendSeq(ended, maps.Keys(targets)) {
		p.forget(id)
	}
	return nil
}

// terminate terminates instances and waits for them.
func (p *Provider) terminate(ctx context.Context, ids []string) error {
	err := p.onceVisible(ctx, func() error {
		return errorOf(p.ec2.TerminateInstances(ctx, &ec2.TerminateInstancesInput{InstanceIds: ids}))
	})
	if err != nil {
		return err
	}
	return p.repeat(ctx, terminateTimeout, nil, func() error {
		found, err := p.describe(ctx, filter("instance-id", ids...))
		if err == nil && len(slices.DeleteFunc(found, terminated)) > 0 {
			return errPending
		}
		return err
	})
}

// Notices implements provider.Fleet. The spot requests have no tags, so it covers the whole region.
func (p *Provider) Notices(ctx context.Context) ([]string, error) {
	in := &ec2.DescribeSpotInstanceRequestsInput{Filters: []types.Filter{filter("state", "active")}, MaxResults: aws.Int32(pageSize)}
	ids, err := collect(ctx, ec2.NewDescribeSpotInstanceRequestsPaginator(p.ec2, in), func(page *ec2.DescribeSpotInstanceRequestsOutput) (ids []string) {
		for _, request := range page.SpotInstanceRequests {
			if request.Status != nil && aws.ToString(request.Status.Code) == "marked-for-termination" {
				ids = append(ids, aws.ToString(request.InstanceId))
			}
		}
		return ids
	})
	return ids, wrap("read the interruption notices", err)
}
