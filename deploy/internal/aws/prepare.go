package aws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cloudinit"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

const (
	// debianOwner is the account of the Debian project's images.
	debianOwner = "136693071363"
	// DefaultImage has a kernel from backports. Debian 13's own, Linux 6.12, lacks FUSE over io_uring.
	DefaultImage = "debian-13-backports-amd64-*"
	// bootTimeout is how long Prepare waits for an orchestrator that it has to update.
	bootTimeout = 15 * time.Minute
)

// site is what a launch needs.
type site struct {
	vpc, image, build string
	subnets           map[string]string // IDs by zone
	groups            map[string]string // IDs by name
}

// inputs is what Prepare reads before it changes anything.
type inputs struct {
	build   *build
	account string
	zones   []string
	image   types.Image
}

func (p *Provider) orchestrator() topology.Node { return p.cfg.Topology.First(topology.Orchestrator) }

func (p *Provider) readInputs(ctx context.Context) (in inputs, err error) {
	if len(p.sshFrom) == 0 {
		return in, cfs.Errorf("", cfs.Usage, "--ssh-from is required: name the public address or network of this machine")
	}
	if in.build, err = readBuild(p.cfg.Packages); err != nil {
		return in, err
	}
	if in.account, err = p.accountID(ctx); err != nil {
		return in, err
	}
	if in.zones, err = p.Catalog.zones(ctx); err != nil {
		return in, err
	}
	if _, err = p.Catalog.Bandwidths(ctx); err != nil {
		return in, err
	}
	in.image, err = p.Catalog.newestImage(ctx)
	return in, err
}

// Plan describes the resources that Prepare creates or reuses, one on each line. It changes
// nothing.
func (p *Provider) Plan(ctx context.Context) ([]string, error) {
	in, err := p.readInputs(ctx)
	if err != nil {
		return nil, err
	}
	plan := []string{fmt.Sprintf("VPC %s (%s) with an internet gateway, in account %s, %s", p.resourceName("vpc"), vpcNetwork, in.account, p.cfg.Region)}
	for _, zone := range in.zones {
		plan = append(plan, fmt.Sprintf("subnet %s in %s", subnetNetwork(zone), zone))
	}
	rules := p.firewall()
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		var text, port string
		for _, r := range rules[name] {
			if next := fmt.Sprintf("%s/%d", r.protocol, r.first); next != port {
				text, port = text+"; "+next+" from "+r.source, next
			} else {
				text += ", " + r.source
			}
		}
		plan = append(plan, "security group "+p.resourceName(name)+":"+text[1:])
	}
	for _, name := range allSecrets() {
		plan = append(plan, "secret "+p.secretID(name))
	}
	return append(plan,
		"IAM role and instance profile "+p.roleName(false),
		"IAM role and instance profile "+p.roleName(true),
		fmt.Sprintf("private bucket %s with %s", p.bucketName(in.account), strings.Join(in.build.files, ", ")),
		fmt.Sprintf("instances boot %s (%s) from a %d GiB volume", aws.ToString(in.image.Name), *in.image.ImageId, rootVolumeGiB),
	), nil
}

// Prepare implements provider.Lifecycle. It also starts a stopped orchestrator, and installs this
// build on one that has another.
func (p *Provider) Prepare(ctx context.Context, progress func(step string)) error {
	in, err := p.readInputs(ctx)
	if err != nil {
		return err
	}
	s := &site{image: *in.image.ImageId, build: in.build.id}
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"VPC", func() (err error) { s.vpc, err = p.ensureVPC(ctx); return err }},
		{"subnets", func() (err error) { s.subnets, err = p.ensureSubnets(ctx, s.vpc, in.zones); return err }},
		{"internet gateway", func() error { return p.ensureGateway(ctx, s.vpc) }},
		{"security groups", func() (err error) { s.groups, err = p.ensureFirewall(ctx, s.vpc); return err }},
		{"secrets", func() error { return p.ensureSecrets(ctx) }},
		{"spot service role", func() error { return p.ensureSpotRole(ctx) }},
		{"nodes' role", func() error { return p.ensureRole(ctx, p.roleName(true), p.nodePolicy(in.account)) }},
		{"bucket", func() error { return p.ensureBucket(ctx, in.account) }},
		{"packages", func() error { return p.upload(ctx, in.account, in.build) }},
		// The policy and the tags name the same image, so they change together.
		{"orchestrator's role", func() error {
			if err := p.ensureRole(ctx, p.roleName(false), p.orchestratorPolicy(in.account, s)); err != nil {
				return err
			}
			return p.publish(ctx, s)
		}},
	} {
		progress("preparing the " + step.name)
		if err := step.run(); err != nil {
			return wrap("prepare the "+step.name, err)
		}
	}
	return p.updateOrchestrator(ctx, s.build, progress)
}

// publish makes new instances use the image and the build of s.
func (p *Provider) publish(ctx context.Context, s *site) error {
	if err := p.createTags(ctx, s.vpc, tag(imageTag, s.image), tag(buildTag, s.build)); err != nil {
		return err
	}
	p.mu.Lock()
	p.prepared = s
	p.mu.Unlock()
	return p.awaitTags(ctx, "", map[string]string{imageTag: s.image, buildTag: s.build})
}

// currentSite returns what the last Prepare, of any process, has published.
func (p *Provider) currentSite(ctx context.Context) (*site, error) {
	vpc, err := p.existingVPC(ctx)
	if err != nil {
		return nil, err
	}
	s := &site{vpc: *vpc.VpcId, image: tagValue(vpc.Tags, imageTag), build: tagValue(vpc.Tags, buildTag)}
	if s.build == "" {
		return nil, cfs.Errorf("", cfs.NotFound, `the cluster %q is incomplete: run "cfs-dev up"`, p.cfg.Name)
	}
	p.mu.Lock()
	prepared := p.prepared
	p.mu.Unlock()
	if prepared != nil && prepared.vpc == s.vpc {
		s.subnets, s.groups = prepared.subnets, prepared.groups
		return s, nil
	}
	groups, err := p.groups(ctx, filter("vpc-id", s.vpc))
	if err == nil {
		s.groups = p.groupIDs(groups)
		s.subnets, err = p.subnetIDs(ctx, s.vpc)
	}
	return s, wrap("find the cluster's network", err)
}

func (p *Provider) updateOrchestrator(ctx context.Context, build string, progress func(string)) error {
	const op = "update the orchestrator"
	found, err := p.describe(ctx, p.ours(filter("tag:"+nodeTag, p.orchestrator().Name))...)
	if err != nil {
		return wrap(op, err)
	}
	for _, inst := range slices.DeleteFunc(found, ending) {
		id := *inst.InstanceId
		if state := inst.State.Name; state == types.InstanceStateNameStopped || state == types.InstanceStateNameStopping {
			progress("starting the stopped orchestrator")
			stopping := func(err error) bool { return code(err) == "IncorrectInstanceState" }
			if err := p.repeat(ctx, terminateTimeout, stopping, func() error {
				return errorOf(p.ec2.StartInstances(ctx, &ec2.StartInstancesInput{InstanceIds: []string{id}}))
			}); err != nil {
				return wrap(op, err)
			}
		}
		if tagValue(inst.Tags, buildTag) == build {
			continue
		}
		progress("installing this build on the orchestrator")
		booting := func(err error) bool { return errors.Is(err, cfs.Unavailable) }
		err := p.repeat(ctx, bootTimeout, booting, func() error {
			return errorOf(provider.Output(ctx, p.Host(instanceOf(inst)), cloudinit.UpdateCommand(build)...))
		})
		if err == nil {
			err = p.createTags(ctx, id, tag(buildTag, build))
		}
		if err != nil {
			return wrap(op, err)
		}
	}
	return nil
}

// Remove implements provider.Lifecycle.
func (p *Provider) Remove(ctx context.Context) error {
	account, err := p.accountID(ctx)
	if err != nil {
		return err
	}
	if err := p.removeInstances(ctx); err != nil {
		return err
	}
	// One failure must not leave the other resources behind.
	err = errors.Join(
		wrap("remove the orchestrator's role", p.removeRole(ctx, p.roleName(false))),
		wrap("remove the nodes' role", p.removeRole(ctx, p.roleName(true))),
		wrap("remove the bucket", p.removeBucket(ctx, account)),
		wrap("remove the secrets", p.removeSecrets(ctx)),
	)
	// An instance that a listing has missed makes the deletion of its groups fail, so each attempt
	// starts with the instances.
	inUse := func(err error) bool { return code(err) == "DependencyViolation" }
	err = errors.Join(err, wrap("remove the network", p.repeat(ctx, consistencyWindow, inUse, func() error {
		if err := p.removeInstances(ctx); err != nil {
			return err
		}
		return p.removeNetwork(ctx)
	})))
	p.mu.Lock()
	p.prepared = nil
	clear(p.secrets)
	clear(p.launches)
	p.mu.Unlock()
	return errors.Join(err, p.Close())
}

// removeInstances destroys all instances, including those that the orchestrator launches meanwhile.
func (p *Provider) removeInstances(ctx context.Context) error {
	return wrap("remove the instances", p.repeat(ctx, consistencyWindow, nil, func() error {
		instances, err := p.List(ctx)
		if err != nil || len(instances) == 0 {
			return err
		}
		var ids []string
		for _, inst := range instances {
			ids = append(ids, inst.ID)
		}
		return cmp.Or(p.Destroy(ctx, ids...), errPending)
	}))
}
