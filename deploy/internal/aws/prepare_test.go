package aws

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"
	"github.com/aws/aws-sdk-go-v2/service/iam"
	"github.com/aws/aws-sdk-go-v2/service/secretsmanager"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/providertest"
)

func TestMotoConformance(t *testing.T) {
	tp := newTap(t, startMoto(t))
	providertest.Provider(t, func(name string) provider.Provider { return open(t, testConfig(t, name, tp.url)).Parts() })
}

func TestMotoPlanAndPrepare(t *testing.T) {
	tp := newTap(t, startMoto(t))
	cfg := testConfig(t, "test", tp.url)
	p, ctx := open(t, cfg), t.Context()
	plan := strings.Join(value(p.Plan(ctx))(t), "\n")
	if i := slices.IndexFunc(tp.take(), changes); i >= 0 {
		t.Errorf("request %d of Plan was a change", i+1)
	}
	if !strings.Contains(plan, "ami-00000002") {
		t.Errorf("the plan lacks Debian's newest image with a backported kernel:\n%s", plan)
	}
	before := inventory(t, p)
	must(t, p.Prepare(ctx, quiet))
	prepared := inventory(t, p)
	for _, line := range prepared {
		if kind, rest, _ := strings.Cut(line, " "); !slices.Contains(before, line) && kind != "gateway" && kind != "routes" && !strings.Contains(plan, strings.Fields(rest)[0]) {
			t.Errorf("the plan lacks %s:\n%s", line, plan)
		}
	}

	// Another address replaces the first, and a rule that was added by hand is removed.
	must(t, p.authorize(ctx, p.prepared.groups[chaosGroup], []rule{{"tcp", 1, 1024, "0.0.0.0/0"}}))
	cfg.SSHFrom = []string{"198.51.100.9/24"}
	must(t, open(t, cfg).Prepare(ctx, quiet))
	wantStrings(t, "resources", inventory(t, p), prepared...)
	var public []string
	for _, g := range value(p.groups(ctx))(t) {
		for _, r := range rulesOf(g) {
			if r.fromNetwork() {
				public = append(public, *g.GroupName+" "+r.source)
			}
		}
	}
	wantStrings(t, "rules for networks", public, "cfs-dev-test-orchestrator 198.51.100.0/24")

	for _, node := range cfg.Topology.Nodes {
		userData := userDataOf(t, p, value(p.Create(ctx, node))(t))
		for _, name := range allSecrets() {
			for line := range strings.Lines(value(p.secret(ctx, name))(t)) {
				if line = strings.TrimSpace(line); len(line) >= 32 && strings.Contains(userData, line) {
					t.Errorf("the user data of %s contains %s", node.Name, name)
				}
			}
		}
	}

	orchestrator := value(p.describe(ctx, filter("tag:"+nodeTag, p.orchestrator().Name)))(t)[0]
	must(t, errorOf(p.ec2.StopInstances(ctx, &ec2.StopInstancesInput{InstanceIds: []string{*orchestrator.InstanceId}})))
	must(t, p.Prepare(ctx, quiet))
	if state := value(p.describe(ctx, filter("instance-id", *orchestrator.InstanceId)))(t)[0].State.Name; state != types.InstanceStateNameRunning {
		t.Errorf("after Prepare, the orchestrator is %s", state)
	}
}

func userDataOf(t *testing.T, p *Provider, inst provider.Instance) string {
	out := value(p.ec2.DescribeInstanceAttribute(t.Context(), &ec2.DescribeInstanceAttributeInput{InstanceId: &inst.ID, Attribute: types.InstanceAttributeNameUserData}))(t)
	return string(value(base64.StdEncoding.DecodeString(*out.UserData.Value))(t))
}

func TestMotoInterruptions(t *testing.T) {
	tp := newTap(t, startMoto(t))
	cfg := testConfig(t, "test", tp.url)
	// Each step has a new Provider, as a new process would.
	up := func(ctx context.Context) error {
		p := open(t, cfg)
		if err := p.Prepare(ctx, quiet); err != nil {
			return err
		}
		if all, err := p.List(ctx); err != nil || len(all) > 0 {
			return err
		}
		return errorOf(p.Create(ctx, p.orchestrator()))
	}
	remove := func(ctx context.Context) error { return open(t, cfg).Remove(ctx) }
	p := open(t, cfg)
	empty := inventory(t, p)
	must(t, up(t.Context()))
	complete := inventory(t, p)

	// Each attempt resumes the last one, and is interrupted later.
	for n := 1; tp.interrupt(t, n, remove); n++ {
	}
	wantStrings(t, "after a resumed Remove", inventory(t, p), empty...)
	for n := 1; tp.interrupt(t, n, up); n++ {
	}
	wantStrings(t, "after a resumed up", inventory(t, p), complete...)
	must(t, remove(t.Context()))

	n := 1
	for ; tp.interrupt(t, n, up); n++ {
		must(t, remove(t.Context()))
		if got := inventory(t, p); !slices.Equal(got, empty) {
			t.Fatalf("after an interruption at change %d, Remove left %q, want %q", n, got, empty)
		}
	}
	t.Logf("interrupted after each of %d changes", n-1)
	if n < 30 {
		t.Errorf("up made only %d changes", n-1)
	}
}

func TestMotoLeavesAForeignRole(t *testing.T) {
	p := open(t, testConfig(t, "test", startMoto(t)))
	must(t, errorOf(p.iam.CreateRole(t.Context(), &iam.CreateRoleInput{RoleName: aws.String(p.roleName(true)), AssumeRolePolicyDocument: aws.String(trustPolicy())})))
	before := inventory(t, p)
	wantError(t, p.Prepare(t.Context(), quiet), cfs.Exists, "choose another --name")
	must(t, p.Remove(t.Context()))
	wantStrings(t, "resources", inventory(t, p), before...)
}

// wantAllowed checks that a policy names the action of each request. moto ignores policies.
func wantAllowed(t *testing.T, who string, policy []statement, actions []string) {
	t.Helper()
	s3Actions := map[string]string{
		"s3:PUT bucket": "s3:CreateBucket", "s3:GET bucket": "s3:ListBucket", "s3:DELETE bucket": "s3:DeleteBucket",
		"s3:PUT object": "s3:PutObject", "s3:HEAD object": "s3:GetObject", "s3:GET object": "s3:GetObject", "s3:DELETE object": "s3:DeleteObject",
		"s3:PUT tagging": "s3:PutBucketTagging", "s3:PUT publicAccessBlock": "s3:PutBucketPublicAccessBlock",
	}
	denied := map[string]bool{}
	for _, action := range actions {
		if name, ok := s3Actions[action]; ok {
			action = name
		}
		if !slices.ContainsFunc(policy, func(s statement) bool { return slices.Contains(s.Action, action) }) {
			denied[action] = true
		}
	}
	delete(denied, "sts:GetCallerIdentity") // It needs no permission.
	if len(denied) > 0 || len(actions) == 0 {
		t.Errorf("of %d requests, the policy of %s lacks %q", len(actions), who, slices.Sorted(maps.Keys(denied)))
	}
}

// operatorPolicy returns the policy in the manual.
func operatorPolicy(t *testing.T) []statement {
	var policy struct{ Statement []statement }
	block := regexp.MustCompile("(?s)```json\n(.*?)```").FindStringSubmatch(readFile(t, "../../../docs/dev/cfs-dev-aws.md"))
	must(t, json.Unmarshal([]byte(block[1]), &policy))
	return policy.Statement
}

func TestMotoForeignSecret(t *testing.T) {
	p, ctx := open(t, testConfig(t, "test", startMoto(t))), t.Context()
	id, text := p.secretID(provider.SecretSMB), "someone else's"
	must(t, errorOf(p.vault.CreateSecret(ctx, &secretsmanager.CreateSecretInput{Name: &id, SecretString: &text})))
	if err := p.Prepare(ctx, quiet); err == nil || !strings.Contains(err.Error(), "lacks this cluster's tag") {
		t.Errorf("Prepare returned %v", err)
	}
	must(t, p.Remove(ctx))
	if got := value(p.fetchSecret(ctx, provider.SecretSMB))(t); got != text {
		t.Errorf("the secret is %q, want %q", got, text)
	}
}
