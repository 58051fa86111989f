package aws

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"github.com/claudefs/claudefs/deploy/internal/topology"
)

const sshPort = 22

// The security groups. Each role has one, except that each site's storage hosts have their own.
const (
	orchestratorGroup = string(topology.Orchestrator)
	storageAGroup     = "storage-" + topology.SiteA
	storageBGroup     = "storage-" + topology.SiteB
	gatewayGroup      = "gateway" // the second group of the gateway host
	conduitGroup      = string(topology.Conduit)
	fuseGroup         = string(topology.FUSEClient)
	protocolGroup     = string(topology.ProtocolClient)
	chaosGroup        = string(topology.Chaos)
)

// rule admits traffic to a range of ports.
type rule struct {
	protocol    string
	first, last int32
	source      string // a network in CIDR notation, or else a group
}

func (r rule) fromNetwork() bool { return strings.Contains(r.source, "/") }

// groupsOf returns the security groups of a host.
func (p *Provider) groupsOf(n topology.Node) []string {
	switch {
	case n == p.cfg.Topology.Gateway():
		return []string{"storage-" + n.Site, gatewayGroup}
	case n.Role == topology.Storage:
		return []string{"storage-" + n.Site}
	}
	return []string{string(n.Role)}
}

// firewall returns the inbound rules of each group. The sites reach each other only through the
// conduit.
func (p *Provider) firewall() map[string][]rule {
	rules := map[string][]rule{}
	allow := func(group, protocol string, port int32, sources ...string) {
		for _, source := range sources {
			if r := (rule{protocol, port, port, source}); !slices.Contains(rules[group], r) {
				rules[group] = append(rules[group], r)
			}
		}
	}
	for _, network := range p.sshFrom {
		allow(orchestratorGroup, "tcp", sshPort, network.String())
	}
	for _, group := range []string{storageAGroup, storageBGroup, conduitGroup, fuseGroup, protocolGroup, chaosGroup} {
		allow(group, "tcp", sshPort, orchestratorGroup)
	}
	allow(storageAGroup, "tcp", topology.ServerPort, storageAGroup, orchestratorGroup, fuseGroup, chaosGroup)
	allow(storageBGroup, "tcp", topology.ServerPort, storageBGroup, chaosGroup)
	allow(storageAGroup, "tcp", topology.MetricsPort, orchestratorGroup, fuseGroup, storageAGroup)
	allow(storageBGroup, "tcp", topology.MetricsPort, orchestratorGroup)
	allow(conduitGroup, "tcp", topology.ConduitPort, storageAGroup, storageBGroup)
	allow(conduitGroup, "tcp", topology.ConduitHealthPort, orchestratorGroup)
	for _, port := range []int32{topology.PortmapPort, topology.SMBPort, topology.NFSPort, topology.S3Port} {
		allow(gatewayGroup, "tcp", port, protocolGroup)
	}
	allow(gatewayGroup, "udp", topology.PortmapPort, protocolGroup)
	return rules
}

func (p *Provider) groups(ctx context.Context, more ...types.Filter) ([]types.SecurityGroup, error) {
	return collect(ctx, ec2.NewDescribeSecurityGroupsPaginator(p.ec2, &ec2.DescribeSecurityGroupsInput{Filters: p.ours(more...), MaxResults: aws.Int32(pageSize)}),
		func(page *ec2.DescribeSecurityGroupsOutput) []types.SecurityGroup { return page.SecurityGroups })
}

// groupIDs returns the IDs of groups by their short names.
func (p *Provider) groupIDs(groups []types.SecurityGroup) map[string]string {
	ids := map[string]string{}
	for _, g := range groups {
		ids[strings.TrimPrefix(*g.GroupName, p.resourceName(""))] = *g.GroupId
	}
	return ids
}

// ensureFirewall creates the groups, makes their IPv4 rules equal to firewall, and returns their
// IDs by name.
func (p *Provider) ensureFirewall(ctx context.Context, vpc string) (ids map[string]string, err error) {
	rules := p.firewall()
	// A duplicate means that the listing was out of date.
	stale := func(err error) bool { return missing(err) || strings.HasSuffix(code(err), ".Duplicate") }
	err = p.repeat(ctx, consistencyWindow, stale, func() error {
		groups, err := p.groups(ctx, filter("vpc-id", vpc))
		if err != nil {
			return err
		}
		ids = p.groupIDs(groups)
		have := map[string][]rule{}
		for _, g := range groups {
			have[*g.GroupId] = rulesOf(g)
		}
		names := slices.Sorted(maps.Keys(rules))
		for _, name := range names {
			if ids[name] != "" {
				continue
			}
			out, err := p.ec2.CreateSecurityGroup(ctx, &ec2.CreateSecurityGroupInput{
				VpcId: &vpc, GroupName: aws.String(p.resourceName(name)), Description: aws.String("cfs-dev " + name),
				TagSpecifications: p.tagged(types.ResourceTypeSecurityGroup, name),
			})
			if err != nil {
				return err
			}
			ids[name] = *out.GroupId
		}
		for _, name := range names {
			want := slices.Clone(rules[name])
			for i, r := range want {
				if !r.fromNetwork() {
					want[i].source = ids[r.source]
				}
			}
			if err := p.revoke(ctx, ids[name], without(have[ids[name]], want)); err != nil {
				return err
			}
			if err := p.authorize(ctx, ids[name], without(want, have[ids[name]])); err != nil {
				return err
			}
		}
		return nil
	})
	return ids, err
}

func without(rules, others []rule) []rule {
	return slices.DeleteFunc(slices.Clone(rules), func(r rule) bool { return slices.Contains(others, r) })
}

func (p *Provider) authorize(ctx context.Context, group string, rules []rule) error {
	if len(rules) == 0 {
		return nil
	}
	return errorOf(p.ec2.AuthorizeSecurityGroupIngress(ctx, &ec2.AuthorizeSecurityGroupIngressInput{GroupId: &group, IpPermissions: permissions(rules)}))
}

func (p *Provider) revoke(ctx context.Context, group string, rules []rule) error {
	if len(rules) == 0 {
		return nil
	}
	return errorOf(p.ec2.RevokeSecurityGroupIngress(ctx, &ec2.RevokeSecurityGroupIngressInput{GroupId: &group, IpPermissions: permissions(rules)}))
}

// rulesOf returns the inbound rules of a group whose source is an IPv4 network or a group ID.
func rulesOf(g types.SecurityGroup) []rule {
	var rules []rule
	for _, perm := range g.IpPermissions {
		add := func(source *string) {
			rules = append(rules, rule{aws.ToString(perm.IpProtocol), aws.ToInt32(perm.FromPort), aws.ToInt32(perm.ToPort), aws.ToString(source)})
		}
		for _, r := range perm.IpRanges {
			add(r.CidrIp)
		}
		for _, pair := range perm.UserIdGroupPairs {
			add(pair.GroupId)
		}
	}
	return rules
}

func permissions(rules []rule) []types.IpPermission {
	var perms []types.IpPermission
	for _, r := range rules {
		perm := types.IpPermission{IpProtocol: &r.protocol}
		if r.protocol != "-1" { // all protocols
			perm.FromPort, perm.ToPort = &r.first, &r.last
		}
		if r.fromNetwork() {
			perm.IpRanges = []types.IpRange{{CidrIp: &r.source}}
		} else {
			perm.UserIdGroupPairs = []types.UserIdGroupPair{{GroupId: &r.source}}
		}
		perms = append(perms, perm)
	}
	return perms
}
