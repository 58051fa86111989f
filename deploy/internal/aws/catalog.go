package aws

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// Catalog looks up what a region offers for a configuration: zones, images and instance types.
type Catalog struct {
	cfg Config
	ec2 *ec2.Client
}

// Bandwidths returns the baseline network bandwidth of the topology's instance types in Gb/s, or 0
// if EC2 lists none. It fails if a type cannot run its host.
func (c Catalog) Bandwidths(ctx context.Context) (map[string]float64, error) {
	const op = "check the instance types"
	in := new(ec2.DescribeInstanceTypesInput)
	for _, name := range c.instanceTypes() {
		in.InstanceTypes = append(in.InstanceTypes, types.InstanceType(name))
	}
	infos, err := collect(ctx, ec2.NewDescribeInstanceTypesPaginator(c.ec2, in),
		func(page *ec2.DescribeInstanceTypesOutput) []types.InstanceTypeInfo { return page.InstanceTypes })
	if err != nil {
		return nil, wrap(op, err)
	}
	gbps := map[string]float64{}
	for _, info := range infos {
		name := string(info.InstanceType)
		stores := slices.ContainsFunc(c.cfg.Topology.WithRole(topology.Storage), func(n topology.Node) bool { return n.Type == name })
		switch {
		case stores && !aws.ToBool(info.InstanceStorageSupported):
			return nil, cfs.Errorf(op, cfs.Unsupported, "%s has no instance store, which a storage host needs", name)
		case info.ProcessorInfo != nil && !slices.Contains(info.ProcessorInfo.SupportedArchitectures, types.ArchitectureTypeX8664):
			return nil, cfs.Errorf(op, cfs.Unsupported, "%s is not an x86_64 type", name)
		case info.NetworkInfo != nil && len(info.NetworkInfo.NetworkCards) > 0:
			gbps[name] = aws.ToFloat64(info.NetworkInfo.NetworkCards[0].BaselineBandwidthInGbps)
		}
	}
	return gbps, nil
}

func (c Catalog) newestImage(ctx context.Context) (types.Image, error) {
	name := cmp.Or(c.cfg.Image, DefaultImage)
	op := "find the image " + name
	in := &ec2.DescribeImagesInput{Owners: []string{debianOwner}, Filters: []types.Filter{filter("name", name)}, MaxResults: aws.Int32(1000)}
	if strings.HasPrefix(name, "ami-") {
		in = &ec2.DescribeImagesInput{ImageIds: []string{name}}
	}
	in.Filters = append(in.Filters, filter("state", "available"))
	images, err := collect(ctx, ec2.NewDescribeImagesPaginator(c.ec2, in), func(page *ec2.DescribeImagesOutput) []types.Image { return page.Images })
	if err != nil {
		return types.Image{}, wrap(op, err)
	}
	if len(images) == 0 {
		return types.Image{}, cfs.Errorf(op, cfs.NotFound, "%s has none: set --image to an AMI's ID, or to the name of an image of Debian", c.cfg.Region)
	}
	// The names end with the date of the build.
	image := slices.MaxFunc(images, func(a, b types.Image) int { return cmp.Compare(aws.ToString(a.Name), aws.ToString(b.Name)) })
	if root := aws.ToString(image.RootDeviceName); root != rootDevice || image.Architecture != types.ArchitectureValuesX8664 {
		return image, cfs.Errorf(op, cfs.Unsupported, "it is for %s with the root device %s: want x86_64 and %s, as in Debian's images", image.Architecture, root, rootDevice)
	}
	return image, nil
}

// zones returns the first zones that offer all the instance types of the topology.
func (c Catalog) zones(ctx context.Context) ([]string, error) {
	const op = "choose the zones"
	kinds := c.instanceTypes()
	offers, err := collect(ctx, ec2.NewDescribeInstanceTypeOfferingsPaginator(c.ec2, &ec2.DescribeInstanceTypeOfferingsInput{
		LocationType: types.LocationTypeAvailabilityZone, Filters: []types.Filter{filter("instance-type", kinds...)},
	}), func(page *ec2.DescribeInstanceTypeOfferingsOutput) []types.InstanceTypeOffering {
		return page.InstanceTypeOfferings
	})
	if err != nil {
		return nil, wrap(op, err)
	}
	var zones []string
	count := map[string]int{}
	for _, offer := range offers {
		zone := aws.ToString(offer.Location)
		// Local Zones have longer names.
		if count[zone]++; count[zone] == len(kinds) && len(zone) == len(c.cfg.Region)+1 {
			zones = append(zones, zone)
		}
	}
	if len(zones) == 0 {
		return nil, cfs.Errorf(op, cfs.Unsupported, "no zone of %s offers all of %s: choose another --region", c.cfg.Region, strings.Join(kinds, ", "))
	}
	slices.Sort(zones)
	return zones[:min(len(zones), maxZones)], nil
}

func (c Catalog) instanceTypes() []string {
	var kinds []string
	for _, n := range c.cfg.Topology.Nodes {
		kinds = append(kinds, n.Type)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}
