package aws

import (
	"encoding/json"
	"fmt"
	"strings"
)

// statement is an Allow statement of an IAM policy.
type statement struct {
	Effect    string
	Principal map[string]string `json:",omitempty"`
	Action    []string
	Resource  []string   `json:",omitempty"`
	Condition conditions `json:",omitempty"`
}

// conditions maps operators to keys and their values. All must hold.
type conditions map[string]map[string][]string

func allow(actions string, when conditions, resources ...string) statement {
	return statement{Effect: "Allow", Action: strings.Fields(actions), Resource: resources, Condition: when}
}

func policyDocument(statements ...statement) string {
	// Strings, slices and maps with string keys always encode.
	data, _ := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": statements})
	return string(data)
}

// trustPolicy lets EC2 instances assume a role.
func trustPolicy() string {
	s := allow("sts:AssumeRole", nil)
	s.Principal = map[string]string{"Service": "ec2.amazonaws.com"}
	return policyDocument(s)
}

// readSecrets allows reading secrets. The ARN of a secret ends with six random characters.
func (p *Provider) readSecrets(account string, names ...string) statement {
	s := allow("secretsmanager:GetSecretValue", nil)
	for _, name := range names {
		s.Resource = append(s.Resource, fmt.Sprintf("arn:aws:secretsmanager:%s:%s:secret:%s-??????", p.cfg.Region, account, p.secretID(name)))
	}
	return s
}

func (p *Provider) readBuilds(account string) statement {
	return allow("s3:GetObject", nil, "arn:aws:s3:::"+p.bucketName(account)+"/*")
}

// nodePolicy allows only what the boot script does.
func (p *Provider) nodePolicy(account string) []statement {
	return []statement{p.readBuilds(account), p.readSecrets(account, nodeHostKey)}
}

// orchestratorPolicy also allows what the supervisor does: it launches and terminates the spot
// instances of this cluster, and changes the state tags.
func (p *Provider) orchestratorPolicy(account string, s *site) []statement {
	arn := func(resource string) string {
		return fmt.Sprintf("arn:aws:ec2:%s:%s:%s", p.cfg.Region, account, resource)
	}
	equals := func(key string, values ...string) conditions { return conditions{"StringEquals": {key: values}} }
	const requestTag, resourceTag = "aws:RequestTag/" + clusterTag, "aws:ResourceTag/" + clusterTag
	name := []string{p.cfg.Name}
	return []statement{
		p.readBuilds(account),
		p.readSecrets(account, allSecrets()...),
		// These actions cannot be limited to resources.
		allow("ec2:DescribeInstances ec2:DescribeInstanceTypes ec2:DescribeSecurityGroups ec2:DescribeSpotInstanceRequests ec2:DescribeSpotPriceHistory ec2:DescribeSubnets ec2:DescribeVpcs pricing:GetProducts", nil, "*"),
		// A launch needs a statement for each resource that it uses or creates.
		allow("ec2:RunInstances", conditions{"StringEquals": {
			requestTag: name, "ec2:InstanceMarketType": {"spot"}, "ec2:InstanceType": p.Catalog.instanceTypes(),
		}}, arn("instance/*")),
		allow("ec2:RunInstances", equals(requestTag, p.cfg.Name), arn("volume/*"), arn("network-interface/*")),
		allow("ec2:RunInstances", equals(resourceTag, p.cfg.Name), arn("subnet/*"), arn("security-group/*")),
		allow("ec2:RunInstances", nil, fmt.Sprintf("arn:aws:ec2:%s::image/%s", p.cfg.Region, s.image), arn("spot-instances-request/*")),
		allow("ec2:CreateTags", equals("ec2:CreateAction", "RunInstances"), arn("instance/*"), arn("volume/*"), arn("network-interface/*")),
		allow("iam:PassRole", equals("iam:PassedToService", "ec2.amazonaws.com"), fmt.Sprintf("arn:aws:iam::%s:role/%s", account, p.roleName(true))),
		allow("ec2:TerminateInstances", conditions{
			"StringEquals":    {resourceTag: name},
			"StringNotEquals": {"aws:ResourceTag/" + nodeTag: {p.orchestrator().Name}},
		}, arn("instance/*")),
		// Without the Null condition, a request with no keys could delete all tags.
		allow("ec2:CreateTags ec2:DeleteTags", conditions{
			"ForAllValues:StringLike": {"aws:TagKeys": {statePrefix + "*"}},
			"Null":                    {"aws:TagKeys": {"false"}},
		}, arn("vpc/"+s.vpc)),
	}
}
