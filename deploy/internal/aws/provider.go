package aws

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"regexp"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/iam"
	"github.com/aws/aws-sdk-go-v2/service/pricing"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/secretsmanager"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/sshhost"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// maxAttempts is how often the SDK sends a request that is throttled or fails in transit.
	maxAttempts = 8
	// requestTimeout limits one attempt of a request other than an upload.
	requestTimeout = time.Minute
	// pricingRegion has an endpoint of the Price List API, which covers all regions.
	pricingRegion = "us-east-1"
)

// Config configures a Provider. Credentials come from the SDK's usual sources.
type Config struct {
	// Name identifies the cluster within an account and a region.
	Name     string
	Topology *topology.Topology
	// Region overrides the region of the environment and the shared configuration.
	Region string
	// Endpoint is a URL that replaces the endpoints of all services, for an emulator.
	Endpoint string
	// Packages is the directory with the debs of "make package". The default is dist.
	Packages string
	// Image is the ID of an AMI, or a pattern for the names of Debian's. The default is DefaultImage.
	Image string
	// SSHFrom lists the IPv4 addresses and networks that may reach the orchestrator. Prepare and
	// Plan need at least one.
	SSHFrom []string
	// OnOrchestrator is set within the VPC, where hosts are reached without a jump host.
	OnOrchestrator bool
}

// Provider implements the interfaces of provider.Provider.
type Provider struct {
	Catalog Catalog

	cfg     Config
	sshFrom []netip.Prefix

	ec2     *ec2.Client
	iam     *iam.Client
	s3      *s3.Client
	sts     *sts.Client
	vault   *secretsmanager.Client
	pricing *pricing.Client

	// Tests replace these.
	sleep   func(context.Context, time.Duration) error
	newHost func(provider.Instance) provider.Host

	mu        sync.Mutex // guards the rest; never held during a request
	account   string
	prepared  *site                             // for Create, until listings show it
	created   map[string]creation               // by instance ID
	destroyed map[string]time.Time              // by instance ID
	launches  map[string]*ec2.RunInstancesInput // by node, if the outcome is unknown
	secrets   map[string]string
	prices    map[provider.Instance]quote
	hosts     map[string]*sshhost.Host // by instance ID; "" is the jump host
}

// Parts returns p as the implementation of each interface of a provider.
func (p *Provider) Parts() provider.Provider {
	return provider.Provider{Lifecycle: p, Fleet: p, Store: p}
}

var (
	// clusterName keeps the names of the IAM roles and the bucket within their limits.
	clusterName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,23}$`)
	regionName  = regexp.MustCompile(`^[a-z]{2}-[a-z]{1,10}-[0-9]{1,2}$`)
)

// New returns a Provider. It makes no request.
func New(ctx context.Context, cfg Config) (*Provider, error) {
	sdk, err := config.LoadDefaultConfig(ctx, config.WithRegion(cfg.Region))
	if err != nil {
		return nil, cfs.E("load the AWS configuration", cfs.Usage, err)
	}
	return newProvider(cfg, sdk, nil)
}

// newProvider uses only the given SDK configuration. A nil backoff selects the SDK's.
func newProvider(cfg Config, sdk aws.Config, backoff retry.BackoffDelayer) (*Provider, error) {
	cfg.Region, cfg.Packages = cmp.Or(cfg.Region, sdk.Region), cmp.Or(cfg.Packages, "dist")
	sshFrom, err := checkConfig(cfg)
	if err != nil {
		return nil, err
	}
	sdk.Region = cfg.Region
	if cfg.Endpoint != "" {
		sdk.BaseEndpoint = &cfg.Endpoint
	}
	sdk.Retryer = func() aws.Retryer {
		return retry.NewStandard(func(o *retry.StandardOptions) {
			// The default quota would end all retries of a long-running process during an outage.
			o.MaxAttempts, o.Backoff, o.RateLimiter = maxAttempts, backoff, ratelimit.None
			// EC2 reports missing capacity with the status 500. Another zone is the better retry.
			o.Retryables = append([]retry.IsErrorRetryable{retry.IsErrorRetryableFunc(func(err error) aws.Ternary {
				if lacksCapacity(err) {
					return aws.FalseTernary
				}
				return aws.UnknownTernary
			})}, o.Retryables...)
		})
	}
	p := &Provider{
		cfg: cfg, sshFrom: sshFrom, sleep: ctxtime.Sleep,
		s3:      s3.NewFromConfig(sdk, func(o *s3.Options) { o.UsePathStyle = o.BaseEndpoint != nil }),
		created: map[string]creation{}, destroyed: map[string]time.Time{}, launches: map[string]*ec2.RunInstancesInput{},
		secrets: map[string]string{}, prices: map[provider.Instance]quote{}, hosts: map[string]*sshhost.Host{},
	}
	p.newHost = p.sshHost
	client, ok := sdk.HTTPClient.(*awshttp.BuildableClient)
	if !ok {
		client = awshttp.NewBuildableClient()
	}
	sdk.HTTPClient = client.WithTimeout(requestTimeout)
	p.ec2, p.iam, p.sts, p.vault = ec2.NewFromConfig(sdk), iam.NewFromConfig(sdk), sts.NewFromConfig(sdk), secretsmanager.NewFromConfig(sdk)
	p.Catalog = Catalog{cfg, p.ec2}
	p.pricing = pricing.NewFromConfig(sdk, func(o *pricing.Options) { o.Region = pricingRegion })
	return p, nil
}

// checkConfig validates cfg and returns the networks of SSHFrom.
func checkConfig(cfg Config) ([]netip.Prefix, error) {
	usage := func(format string, args ...any) ([]netip.Prefix, error) {
		return nil, cfs.Errorf("", cfs.Usage, format, args...)
	}
	endpoint, err := url.Parse(cfg.Endpoint)
	switch {
	case !clusterName.MatchString(cfg.Name):
		return usage("invalid --name %q: want up to 24 lowercase letters, digits and hyphens, starting with a letter", cfg.Name)
	case cfg.Region == "":
		return usage("no AWS region: set --region or AWS_REGION")
	case !regionName.MatchString(cfg.Region):
		return usage("invalid --region %q: want a commercial region, such as us-west-2", cfg.Region)
	case cfg.Endpoint != "" && (err != nil || endpoint.Host == "" || endpoint.Scheme != "http" && endpoint.Scheme != "https"):
		return usage("invalid --endpoint %q: want a URL, such as http://127.0.0.1:5000", cfg.Endpoint)
	}
	var networks []netip.Prefix
	for _, text := range cfg.SSHFrom {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			network, err = netip.ParsePrefix(text + "/32")
		}
		if err != nil || !network.Addr().Is4() {
			return usage("invalid --ssh-from %q: want an IPv4 address or network, such as 203.0.113.0/24", text)
		}
		networks = append(networks, network.Masked())
	}
	return networks, nil
}

// WatchArgs implements provider.Lifecycle.
func (p *Provider) WatchArgs() []string {
	args := []string{"--provider", "aws", "--name", p.cfg.Name, "--region", p.cfg.Region, "--on-orchestrator"}
	if p.cfg.Endpoint != "" {
		args = append(args, "--endpoint", p.cfg.Endpoint)
	}
	return args
}

// Close implements provider.Lifecycle.
func (p *Provider) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, host := range p.hosts {
		host.Close()
	}
	clear(p.hosts)
	return nil
}

// accountID returns the number of the AWS account.
func (p *Provider) accountID(ctx context.Context) (string, error) {
	p.mu.Lock()
	account := p.account
	p.mu.Unlock()
	if account != "" {
		return account, nil
	}
	out, err := p.sts.GetCallerIdentity(ctx, &sts.GetCallerIdentityInput{})
	if err != nil {
		return "", wrap("identify the AWS account", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.account = aws.ToString(out.Account)
	return p.account, nil
}
