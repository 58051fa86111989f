package aws

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"
	"golang.org/x/crypto/ssh"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cloudinit"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

const (
	// rootDevice is the root volume of Debian's images.
	rootDevice = "/dev/xvda"
	// rootVolumeGiB leaves room for logs, test suites, and the metadata, the cache or the index.
	rootVolumeGiB = 20
)

// Create implements provider.Fleet.
func (p *Provider) Create(ctx context.Context, node topology.Node) (provider.Instance, error) {
	op := "launch " + node.Name
	p.mu.Lock()
	unresolved := p.launches[node.Name]
	p.mu.Unlock()
	// If the last request has launched an instance, its client token returns that one.
	if unresolved != nil {
		if inst, err := p.launch(ctx, node, unresolved); err == nil || outcomeUnknown(err) {
			return inst, wrap(op, err)
		}
	}
	s, err := p.currentSite(ctx)
	if err != nil {
		return provider.Instance{}, err
	}
	userData, err := p.userData(ctx, node, s)
	if err != nil {
		return provider.Instance{}, err
	}
	zones := slices.Sorted(maps.Keys(s.subnets))
	if len(zones) == 0 || slices.ContainsFunc(p.groupsOf(node), func(g string) bool { return s.groups[g] == "" }) {
		return provider.Instance{}, cfs.Errorf(op, cfs.NotFound, `a subnet or a security group is missing: run "cfs-dev up"`)
	}
	if zones, err = p.zonesFor(ctx, node, zones); err != nil {
		return provider.Instance{}, err
	}
	var refusals []string
	for _, zone := range zones {
		inst, err := p.launch(ctx, node, p.launchRequest(node, s, zone, userData))
		switch {
		case lacksCapacity(err) || errors.Is(err, errEnded):
			refusals = append(refusals, zone+": "+refusal(err))
		case overQuota(err):
			// Instances that have just ended count against the quota for a while.
			return inst, cfs.Errorf(op, cfs.Unavailable, "%w: the account's vCPU quota is used up (%s): raise it in Service Quotas", provider.ErrNoCapacity, code(err))
		default:
			return inst, wrap(op, err)
		}
	}
	return provider.Instance{}, cfs.Errorf(op, cfs.Unavailable, "%w for %s (%s)", provider.ErrNoCapacity, node.Type, strings.Join(refusals, ", "))
}

// zonesFor returns the zones to try for a node. Traffic between zones is slow and charged, so the
// first spot instance of a site fixes its zone. Hosts without a site belong to site A. The other
// site's zone comes last, because the sites would share a spot pool there.
func (p *Provider) zonesFor(ctx context.Context, node topology.Node, zones []string) ([]string, error) {
	if !node.Spot() {
		return zones, nil
	}
	all, err := p.List(ctx)
	if err != nil {
		return nil, err
	}
	inB, last := node.Site == topology.SiteB, ""
	if inB {
		last = zones[0]
	}
	for _, inst := range all {
		switch other, err := p.cfg.Topology.Node(inst.Node); {
		case err != nil || !other.Spot() || !slices.Contains(zones, inst.Zone):
		case (other.Site == topology.SiteB) == inB:
			return []string{inst.Zone}, nil
		default:
			last = inst.Zone
		}
	}
	if at := slices.Index(zones, last); at >= 0 {
		zones = append(slices.Delete(zones, at, at+1), last)
	}
	return zones, nil
}

var errEnded = errors.New("the instance has already ended")

func refusal(err error) string {
	if c := code(err); c != "" {
		return c
	}
	return err.Error()
}

func overQuota(err error) bool {
	return slices.Contains([]string{"MaxSpotInstanceCountExceeded", "VcpuLimitExceeded", "InstanceLimitExceeded"}, code(err))
}

// outcomeUnknown reports whether a failed request may have launched an instance.
func outcomeUnknown(err error) bool {
	_, exhausted := errors.AsType[*retry.MaxAttemptsError](err)
	return err != nil && !errors.Is(err, errEnded) && (exhausted || code(err) == "")
}

// launch sends one launch request, which is idempotent.
func (p *Provider) launch(ctx context.Context, node topology.Node, in *ec2.RunInstancesInput) (provider.Instance, error) {
	var out *ec2.RunInstancesOutput
	// EC2 learns of a new instance profile some seconds after IAM.
	tooEarly := func(err error) bool {
		return missing(err) && code(err) != "InvalidAMIID.NotFound" ||
			code(err) == "InvalidParameterValue" && strings.Contains(strings.ToLower(err.Error()), "instance profile")
	}
	err := p.repeat(ctx, consistencyWindow, tooEarly, func() (err error) {
		out, err = p.ec2.RunInstances(ctx, in)
		return err
	})
	if err == nil && (len(out.Instances) == 0 || ending(out.Instances[0])) {
		err = errEnded
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.launches, node.Name)
	if outcomeUnknown(err) {
		p.launches[node.Name] = in
	}
	if err != nil {
		return provider.Instance{}, err
	}
	inst := instanceOf(out.Instances[0])
	inst.Node, inst.Spot = node.Name, node.Spot()
	p.created[inst.ID] = creation{inst, time.Now()}
	return inst, nil
}

func (p *Provider) userData(ctx context.Context, node topology.Node, s *site) ([]byte, error) {
	account, err := p.accountID(ctx)
	if err != nil {
		return nil, err
	}
	key, err := p.signer(ctx, rootKey)
	if err != nil {
		return nil, err
	}
	return cloudinit.Render(cloudinit.Config{
		Topology: p.cfg.Topology, Node: node, Region: p.cfg.Region, Bucket: p.bucketName(account), Build: s.build,
		HostKeySecret: p.secretID(hostKeySecret(node.Spot())),
		AuthorizedKey: string(ssh.MarshalAuthorizedKey(key.PublicKey())),
	})
}

func (p *Provider) launchRequest(node topology.Node, s *site, zone string, userData []byte) *ec2.RunInstancesInput {
	var groups []string
	for _, name := range p.groupsOf(node) {
		groups = append(groups, s.groups[name])
	}
	one, yes := aws.Int32(1), aws.Bool(true)
	in := &ec2.RunInstancesInput{
		ClientToken: aws.String(rand.Text()), MinCount: one, MaxCount: one,
		ImageId: &s.image, InstanceType: types.InstanceType(node.Type),
		UserData:           aws.String(base64.StdEncoding.EncodeToString(userData)),
		IamInstanceProfile: &types.IamInstanceProfileSpecification{Name: aws.String(p.roleName(node.Spot()))},
		MetadataOptions: &types.InstanceMetadataOptionsRequest{
			HttpTokens: types.HttpTokensStateRequired, HttpEndpoint: types.InstanceMetadataEndpointStateEnabled, HttpPutResponseHopLimit: one,
		},
		// Public addresses cost less than a NAT gateway. The groups admit nothing from outside.
		NetworkInterfaces: []types.InstanceNetworkInterfaceSpecification{{
			DeviceIndex: aws.Int32(0), SubnetId: aws.String(s.subnets[zone]), Groups: groups, AssociatePublicIpAddress: yes, DeleteOnTermination: yes,
		}},
		BlockDeviceMappings: []types.BlockDeviceMapping{{DeviceName: aws.String(rootDevice), Ebs: &types.EbsBlockDevice{
			VolumeSize: aws.Int32(rootVolumeGiB), VolumeType: types.VolumeTypeGp3, Encrypted: yes, DeleteOnTermination: yes,
		}}},
		TagSpecifications: slices.Concat(
			p.tagged(types.ResourceTypeInstance, node.Name, tag(nodeTag, node.Name), tag(buildTag, s.build)),
			p.tagged(types.ResourceTypeVolume, node.Name),
			p.tagged(types.ResourceTypeNetworkInterface, node.Name),
		),
	}
	if node.Spot() {
		in.InstanceMarketOptions = &types.InstanceMarketOptionsRequest{MarketType: types.MarketTypeSpot, SpotOptions: &types.SpotMarketOptions{
			SpotInstanceType: types.SpotInstanceTypeOneTime, InstanceInterruptionBehavior: types.InstanceInterruptionBehaviorTerminate,
		}}
	}
	return in
}
