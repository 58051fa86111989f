package aws

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"github.com/claudefs/claudefs/cfs"
)

const (
	vpcNetwork = "10.77.0.0/16"
	// maxZones is the number of zones that get a subnet.
	maxZones = 4
)

// subnetNetwork returns the network of a zone, which is named by the region and a letter.
func subnetNetwork(zone string) string { return fmt.Sprintf("10.77.%d.0/24", zone[len(zone)-1]-'a') }

func (p *Provider) vpcs(ctx context.Context) ([]types.Vpc, error) {
	return collect(ctx, ec2.NewDescribeVpcsPaginator(p.ec2, &ec2.DescribeVpcsInput{Filters: p.ours(), MaxResults: aws.Int32(pageSize)}),
		func(page *ec2.DescribeVpcsOutput) []types.Vpc { return page.Vpcs })
}

func (p *Provider) subnets(ctx context.Context, more ...types.Filter) ([]types.Subnet, error) {
	return collect(ctx, ec2.NewDescribeSubnetsPaginator(p.ec2, &ec2.DescribeSubnetsInput{Filters: p.ours(more...), MaxResults: aws.Int32(pageSize)}),
		func(page *ec2.DescribeSubnetsOutput) []types.Subnet { return page.Subnets })
}

func (p *Provider) gateways(ctx context.Context) ([]types.InternetGateway, error) {
	return collect(ctx, ec2.NewDescribeInternetGatewaysPaginator(p.ec2, &ec2.DescribeInternetGatewaysInput{Filters: p.ours(), MaxResults: aws.Int32(pageSize)}),
		func(page *ec2.DescribeInternetGatewaysOutput) []types.InternetGateway { return page.InternetGateways })
}

// findVPC returns the cluster's VPC, or nil. CreateVpc has no client token, so a retry may have
// made a second one. The one that Prepare has completed takes precedence.
func (p *Provider) findVPC(ctx context.Context) (*types.Vpc, error) {
	vpcs, err := p.vpcs(ctx)
	if len(vpcs) == 0 {
		return nil, err
	}
	vpc := slices.MaxFunc(vpcs, func(a, b types.Vpc) int {
		return cmp.Or(cmp.Compare(tagValue(a.Tags, buildTag), tagValue(b.Tags, buildTag)), cmp.Compare(*a.VpcId, *b.VpcId))
	})
	return &vpc, nil
}

// existingVPC is like findVPC, but fails if there is none.
func (p *Provider) existingVPC(ctx context.Context) (*types.Vpc, error) {
	vpc, err := p.findVPC(ctx)
	if err == nil && vpc == nil {
		return nil, cfs.Errorf("", cfs.NotFound, "there is no cluster %q in %s", p.cfg.Name, p.cfg.Region)
	}
	return vpc, wrap("find the cluster", err)
}

// ensureVPC returns the ID of the cluster's VPC.
func (p *Provider) ensureVPC(ctx context.Context) (string, error) {
	vpc, err := p.findVPC(ctx)
	if err != nil {
		return "", err
	}
	if vpc != nil {
		return *vpc.VpcId, nil
	}
	out, err := p.ec2.CreateVpc(ctx, &ec2.CreateVpcInput{CidrBlock: aws.String(vpcNetwork), TagSpecifications: p.tagged(types.ResourceTypeVpc, "vpc")})
	if err != nil {
		return "", err
	}
	return *out.Vpc.VpcId, nil
}

// ensureSubnets gives each zone a subnet, and returns the IDs of all subnets by zone.
func (p *Provider) ensureSubnets(ctx context.Context, vpc string, zones []string) (map[string]string, error) {
	var ids map[string]string
	// A conflict means that the listing has missed a new subnet.
	stale := func(err error) bool { return missing(err) || code(err) == "InvalidSubnet.Conflict" }
	err := p.repeat(ctx, consistencyWindow, stale, func() (err error) {
		if ids, err = p.subnetIDs(ctx, vpc); err != nil {
			return err
		}
		for _, zone := range zones {
			if ids[zone] != "" {
				continue
			}
			out, err := p.ec2.CreateSubnet(ctx, &ec2.CreateSubnetInput{
				VpcId: &vpc, AvailabilityZone: &zone, CidrBlock: aws.String(subnetNetwork(zone)),
				TagSpecifications: p.tagged(types.ResourceTypeSubnet, zone),
			})
			if err != nil {
				return err
			}
			ids[zone] = *out.Subnet.SubnetId
		}
		return nil
	})
	return ids, err
}

func (p *Provider) subnetIDs(ctx context.Context, vpc string) (map[string]string, error) {
	subnets, err := p.subnets(ctx, filter("vpc-id", vpc))
	ids := map[string]string{}
	for _, s := range subnets {
		ids[*s.AvailabilityZone] = *s.SubnetId
	}
	return ids, err
}

// ensureGateway routes the VPC to the internet, where Debian's mirrors and the AWS APIs are. The
// subnets use the main route table, which is deleted with the VPC.
func (p *Provider) ensureGateway(ctx context.Context, vpc string) error {
	gateway, err := p.attachGateway(ctx, vpc)
	if err != nil {
		return err
	}
	return p.onceVisible(ctx, func() error {
		out, err := p.ec2.DescribeRouteTables(ctx, &ec2.DescribeRouteTablesInput{
			Filters: []types.Filter{filter("vpc-id", vpc), filter("association.main", "true")},
		})
		if err != nil || len(out.RouteTables) == 0 {
			return cmp.Or(err, errPending)
		}
		table := out.RouteTables[0]
		if slices.ContainsFunc(table.Routes, func(r types.Route) bool { return aws.ToString(r.GatewayId) == gateway }) {
			return nil
		}
		_, err = p.ec2.CreateRoute(ctx, &ec2.CreateRouteInput{RouteTableId: table.RouteTableId, DestinationCidrBlock: aws.String("0.0.0.0/0"), GatewayId: &gateway})
		return ignore(err, "RouteAlreadyExists")
	})
}

func (p *Provider) attachGateway(ctx context.Context, vpc string) (string, error) {
	gateways, err := p.gateways(ctx)
	if err != nil {
		return "", err
	}
	var id string
	for _, g := range gateways {
		if len(g.Attachments) == 0 {
			id = *g.InternetGatewayId
		} else if aws.ToString(g.Attachments[0].VpcId) == vpc {
			return *g.InternetGatewayId, nil
		}
	}
	if id == "" {
		out, err := p.ec2.CreateInternetGateway(ctx, &ec2.CreateInternetGatewayInput{TagSpecifications: p.tagged(types.ResourceTypeInternetGateway, "internet")})
		if err != nil {
			return "", err
		}
		id = *out.InternetGateway.InternetGatewayId
	}
	return id, p.onceVisible(ctx, func() error {
		_, err := p.ec2.AttachInternetGateway(ctx, &ec2.AttachInternetGatewayInput{InternetGatewayId: &id, VpcId: &vpc})
		return ignore(err, "Resource.AlreadyAssociated")
	})
}

// removeNetwork deletes the listed network resources, the VPC last. It returns errPending if there
// were any, because a listing may have missed others.
func (p *Provider) removeNetwork(ctx context.Context) error {
	groups, err1 := p.groups(ctx)
	subnets, err2 := p.subnets(ctx)
	gateways, err3 := p.gateways(ctx)
	vpcs, err4 := p.vpcs(ctx)
	if err := cmp.Or(err1, err2, err3, err4); err != nil {
		return err
	}
	var steps []func() error
	// A group cannot be deleted while a rule of another one refers to it.
	for _, g := range groups {
		steps = append(steps, func() error { return p.revoke(ctx, *g.GroupId, rulesOf(g)) })
	}
	for _, g := range groups {
		steps = append(steps, func() error {
			return errorOf(p.ec2.DeleteSecurityGroup(ctx, &ec2.DeleteSecurityGroupInput{GroupId: g.GroupId}))
		})
	}
	for _, s := range subnets {
		steps = append(steps, func() error { return errorOf(p.ec2.DeleteSubnet(ctx, &ec2.DeleteSubnetInput{SubnetId: s.SubnetId})) })
	}
	for _, g := range gateways {
		for _, a := range g.Attachments {
			steps = append(steps, func() error {
				_, err := p.ec2.DetachInternetGateway(ctx, &ec2.DetachInternetGatewayInput{InternetGatewayId: g.InternetGatewayId, VpcId: a.VpcId})
				return ignore(err, "Gateway.NotAttached")
			})
		}
		steps = append(steps, func() error {
			return errorOf(p.ec2.DeleteInternetGateway(ctx, &ec2.DeleteInternetGatewayInput{InternetGatewayId: g.InternetGatewayId}))
		})
	}
	for _, v := range vpcs {
		steps = append(steps, func() error { return errorOf(p.ec2.DeleteVpc(ctx, &ec2.DeleteVpcInput{VpcId: v.VpcId})) })
	}
	for _, step := range steps {
		if err := step(); err != nil && !missing(err) {
			return err
		}
	}
	if len(steps) > 0 {
		return errPending
	}
	return nil
}
