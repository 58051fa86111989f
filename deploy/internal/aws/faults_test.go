package aws

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
)

// fake is an endpoint with scripted responses, for the behavior of AWS that moto lacks.
type fake struct {
	mu       sync.Mutex
	scripts  map[string][]response // by action; the last response repeats
	requests map[string][]url.Values
}

type response struct {
	status int // 0 closes the connection
	body   string
}

func ok(xml string) response { return response{http.StatusOK, "<Response>" + xml + "</Response>"} }

func fail(status int, code, message string) response {
	return response{status, fmt.Sprintf("<Response><Errors><Error><Code>%s</Code><Message>%s</Message></Error></Errors></Response>", code, message)}
}

func items(set string, each ...string) string {
	return "<" + set + "><item>" + strings.Join(each, "</item><item>") + "</item></" + set + ">"
}

func tagsXML(pairs ...string) string {
	var each []string
	for pair := range slices.Chunk(pairs, 2) {
		each = append(each, "<key>"+pair[0]+"</key><value>"+pair[1]+"</value>")
	}
	return items("tagSet", each...)
}

func instanceXML(id, state string) string {
	return items("instancesSet", "<instanceId>"+id+"</instanceId><instanceState><name>"+state+"</name></instanceState>"+
		tagsXML(clusterTag, "test", nodeTag, "storage-a-1"))
}

func listing(id, state, next string) response {
	return ok(items("reservationSet", instanceXML(id, state)) + "<nextToken>" + next + "</nextToken>")
}

func vpcXML(tags ...string) response {
	return ok(items("vpcSet", "<vpcId>vpc-1</vpcId>"+tagsXML(append(tags, buildTag, "b", imageTag, "ami-1")...)))
}

// newFake returns a prepared cluster with subnets in the zones a, b and c.
func newFake(t *testing.T) (*fake, *Provider) {
	f := &fake{scripts: map[string][]response{}, requests: map[string][]url.Values{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, action, form := parseRequest(r)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.requests[action] = append(f.requests[action], form)
		script := f.scripts[action]
		if len(script) == 0 {
			t.Errorf("unexpected request %s", action)
			script = []response{fail(400, "Unexpected", "")}
		}
		f.scripts[action] = script[min(1, len(script)-1):]
		if script[0].status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(script[0].status)
		body := script[0].body
		if script[0].status == http.StatusOK {
			// The SDK expects EC2 to name the root element after the action.
			body = strings.ReplaceAll(body, "Response>", action+"Response>")
		}
		fmt.Fprint(w, body)
	}))
	t.Cleanup(server.Close)
	p := open(t, testConfig(t, "test", server.URL))
	key, err := newSecret(rootKey)
	must(t, err)
	p.account, p.secrets[rootKey] = "123456789012", key
	var subnets, groups []string
	for _, zone := range []string{"c", "a", "b"} {
		subnets = append(subnets, "<subnetId>"+zone+"</subnetId><availabilityZone>"+testRegion+zone+"</availabilityZone>")
	}
	for name := range p.firewall() {
		groups = append(groups, "<groupId>"+name+"</groupId><groupName>"+p.resourceName(name)+"</groupName>")
	}
	f.on("DescribeVpcs", vpcXML())
	f.on("DescribeInstances", ok(""))
	f.on("DescribeSubnets", ok(items("subnetSet", subnets...)))
	f.on("DescribeSecurityGroups", ok(items("securityGroupInfo", groups...)))
	return f, p
}

// on sets the responses to an action, and forgets its requests.
func (f *fake) on(action string, script ...response) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.scripts[action], f.requests[action] = script, nil
}

// sent returns one parameter of each request for an action.
func (f *fake) sent(action, parameter string) (values []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, form := range f.requests[action] {
		values = append(values, form.Get(parameter))
	}
	return values
}

func wantStrings(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func listIDs(t *testing.T, p provider.Fleet) (ids []string) {
	t.Helper()
	all, err := p.List(t.Context())
	must(t, err)
	for _, inst := range all {
		ids = append(ids, inst.ID)
	}
	return ids
}

func distinct(values []string) int { return len(slices.Compact(slices.Sorted(slices.Values(values)))) }

var (
	throttled  = fail(503, "RequestLimitExceeded", "Request limit exceeded.")
	noCapacity = fail(500, "InsufficientInstanceCapacity", "There is no Spot capacity available.")
	launched   = ok(instanceXML("i-new", "pending"))
)

func TestListFollowsPagesThroughThrottling(t *testing.T) {
	f, p := newFake(t)
	f.on("DescribeInstances", listing("i-2", "running", "p2"), throttled, throttled, ok("<nextToken>p3</nextToken>"),
		listing("i-3", "shutting-down", "p4"), listing("i-1", "pending", ""))
	wantStrings(t, "instances", listIDs(t, p), "i-1", "i-2")
	wantStrings(t, "pages", f.sent("DescribeInstances", "NextToken"), "", "p2", "p2", "p2", "p3", "p4")

	// A partial listing would make the supervisor replace running nodes.
	f.on("DescribeInstances", listing("i-2", "running", "p2"), throttled)
	_, err := p.List(t.Context())
	wantError(t, err, cfs.Unavailable, "RequestLimitExceeded")
	if n := len(f.sent("DescribeInstances", "")); n != 1+maxAttempts {
		t.Errorf("sent %d requests, want %d", n, 1+maxAttempts)
	}
}

func TestCreateTriesOtherZones(t *testing.T) {
	const subnet = "NetworkInterface.1.SubnetId"
	f, p := newFake(t)
	f.on("RunInstances", noCapacity, fail(400, "Unsupported", ""), launched)
	must(t, errorOf(p.Create(t.Context(), p.cfg.Topology.Gateway())))
	wantStrings(t, "zones", f.sent("RunInstances", subnet), "a", "b", "c")
	if n := distinct(f.sent("RunInstances", "ClientToken")); n != 3 {
		t.Errorf("three different requests had %d client tokens", n)
	}

	siteB := p.cfg.Topology.Servers("site-b")[0]
	f.on("RunInstances", noCapacity)
	wantError(t, errorOf(p.Create(t.Context(), siteB)), provider.ErrNoCapacity, "us-west-2c: InsufficientInstanceCapacity")
	wantStrings(t, "zones", f.sent("RunInstances", subnet), "b", "c", "a")

	f.on("RunInstances", fail(400, "MaxSpotInstanceCountExceeded", ""))
	wantError(t, errorOf(p.Create(t.Context(), siteB)), provider.ErrNoCapacity, "quota")
	wantStrings(t, "zones", f.sent("RunInstances", subnet), "b")

	f.on("RunInstances", fail(403, "UnauthorizedOperation", "not\tallowed"))
	wantError(t, errorOf(p.Create(t.Context(), siteB)), cfs.Denied, `launch storage-b-1: EC2 RunInstances: UnauthorizedOperation: not\tallowed`)
}

func TestLaunchRequest(t *testing.T) {
	f, p := newFake(t)
	f.on("RunInstances", launched)
	must(t, errorOf(p.Create(t.Context(), p.orchestrator())))
	must(t, errorOf(p.Create(t.Context(), p.cfg.Topology.Gateway())))
	for parameter, want := range map[string][]string{
		"InstanceType":                                       {"c7a.2xlarge", "i4i.2xlarge"},
		"InstanceMarketOptions.MarketType":                   {"", "spot"},
		"InstanceMarketOptions.SpotOptions.SpotInstanceType": {"", "one-time"},
		"MetadataOptions.HttpTokens":                         {"required", "required"},
		"IamInstanceProfile.Name":                            {"cfs-dev-test-us-west-2-orchestrator", "cfs-dev-test-us-west-2-node"},
		"NetworkInterface.1.SecurityGroupId.1":               {"orchestrator", "storage-site-a"},
		"NetworkInterface.1.SecurityGroupId.2":               {"", "gateway"},
	} {
		wantStrings(t, parameter, f.sent("RunInstances", parameter), want...)
	}
}

func TestCreateRepeatsItsClientToken(t *testing.T) {
	f, p := newFake(t)
	node := p.cfg.Topology.Gateway()
	early := []response{
		fail(400, "InvalidParameterValue", "Value (x) for parameter iamInstanceProfile.name is invalid. Invalid IAM Instance Profile name"),
		fail(400, "InvalidGroup.NotFound", ""), throttled,
	}
	// All replies of the first call are lost. The second call gets the instance.
	f.on("RunInstances", slices.Concat(early, make([]response, maxAttempts-1), []response{launched})...)
	wantError(t, errorOf(p.Create(t.Context(), node)), cfs.Unavailable, "launch storage-a-1")
	must(t, errorOf(p.Create(t.Context(), node)))
	if tokens := f.sent("RunInstances", "ClientToken"); len(tokens) != len(early)+maxAttempts || distinct(tokens) != 1 {
		t.Errorf("got the client tokens %q, want %d equal ones", tokens, len(early)+maxAttempts)
	}

	// If that instance has ended meanwhile, the second call launches another.
	f.on("RunInstances", append(make([]response, maxAttempts), ok(instanceXML("i-old", "terminated")), launched)...)
	wantError(t, errorOf(p.Create(t.Context(), node)), cfs.Unavailable, "")
	if inst, err := p.Create(t.Context(), node); err != nil || inst.ID != "i-new" || distinct(f.sent("RunInstances", "ClientToken")) != 2 {
		t.Errorf("got %+v, %v after the tokens %q", inst, err, f.sent("RunInstances", "ClientToken"))
	}
}

func TestListingsLagBehind(t *testing.T) {
	f, p := newFake(t)
	f.on("RunInstances", launched)
	must(t, errorOf(p.Create(t.Context(), p.cfg.Topology.Gateway())))
	f.on("DescribeInstances", ok(""), listing("i-new", "running", ""), ok(""))
	for range 3 {
		wantStrings(t, "after Create", listIDs(t, p), "i-new")
	}

	f.on("DescribeInstances", ok(""), listing("i-new", "running", ""), listing("i-new", "shutting-down", ""), listing("i-new", "terminated", ""))
	f.on("TerminateInstances", fail(400, "InvalidInstanceID.NotFound", ""), ok(""))
	must(t, p.Destroy(t.Context(), "i-new"))
	wantStrings(t, "terminations", f.sent("TerminateInstances", "InstanceId.1"), "i-new", "i-new")
	if n := len(f.sent("DescribeInstances", "")); n != 4 {
		t.Errorf("Destroy returned after %d listings, want 4", n)
	}
	f.on("DescribeInstances", listing("i-new", "running", ""))
	wantStrings(t, "after Destroy", listIDs(t, p))
}

func TestSetTagsWaitsUntilVisible(t *testing.T) {
	f, p := newFake(t)
	f.on("CreateTags", ok(""))
	f.on("DescribeVpcs", vpcXML(), vpcXML(), vpcXML(), vpcXML(statePrefix+"state", "down"))
	must(t, p.SetTags(t.Context(), map[string]string{"state": "down"}))
	if n := len(f.sent("DescribeVpcs", "")); n != 4 {
		t.Errorf("SetTags returned after %d listings, want 4", n)
	}
	wantError(t, p.SetTags(t.Context(), map[string]string{"state": "up"}), cfs.Unavailable, "in time")
	wantError(t, p.SetTags(t.Context(), map[string]string{"state": strings.Repeat("x", 257)}), cfs.Invalid, "256")
}

func TestPrice(t *testing.T) {
	f, p := newFake(t)
	change := func(zone, hour, price string) string {
		return "<availabilityZone>" + zone + "</availabilityZone><timestamp>2026-01-01T" + hour + ":00:00Z</timestamp><spotPrice>" + price + "</spotPrice>"
	}
	f.on("DescribeSpotPriceHistory",
		ok(items("spotPriceHistorySet", change("a", "10", "0.2"), change("a", "09", "0.9"))+"<nextToken>p2</nextToken>"),
		ok(items("spotPriceHistorySet", change("b", "08", "0.3"))+"<nextToken></nextToken>"), ok(""))
	product, err := json.Marshal(`{"terms":{"OnDemand":{"a":{"priceDimensions":{"b":{"unit":"Hrs","pricePerUnit":{"USD":"0.41"}}}}}}}`)
	must(t, err)
	f.on("GetProducts", response{200, `{"PriceList":[],"NextToken":"p2"}`}, response{200, `{"PriceList":[` + string(product) + `]}`}, response{200, `{}`})
	for spot, want := range map[bool]float64{true: 0.3, false: 0.41} {
		for range 2 { // The second result is cached.
			if got, err := p.Price(t.Context(), provider.Instance{Type: "known", Spot: spot}); got != want || err != nil {
				t.Errorf("got %v, %v; want %v", got, err, want)
			}
		}
		wantError(t, errorOf(p.Price(t.Context(), provider.Instance{Type: "other", Spot: spot, Zone: "z"})), cfs.NotFound, "--prices")
	}
	wantStrings(t, "zones", f.sent("DescribeSpotPriceHistory", "AvailabilityZone"), "", "", "z")
}

func TestDestroyDoesNotHideAnUnlistedInstance(t *testing.T) {
	f, p := newFake(t)
	f.on("DescribeInstances", ok(""), listing("i-new", "running", ""))
	must(t, p.Destroy(t.Context(), "i-new"))
	wantStrings(t, "instances", listIDs(t, p), "i-new")
}

func TestSiteStaysInOneZone(t *testing.T) {
	f, p := newFake(t)
	inZone := strings.Replace(instanceXML("i-1", "running"), "<instanceState>", "<placement><availabilityZone>us-west-2b</availabilityZone></placement><instanceState>", 1)
	f.on("DescribeInstances", ok(items("reservationSet", inZone)))
	for name, want := range map[string][]string{"storage-a-2": {"b"}, "client-fuse": {"b"}, "conduit-1": {"b"}, "storage-b-1": {"a", "c", "b"}} {
		f.on("RunInstances", noCapacity)
		wantError(t, errorOf(p.Create(t.Context(), value(p.cfg.Topology.Node(name))(t))), provider.ErrNoCapacity, "us-west-2b")
		wantStrings(t, name, f.sent("RunInstances", "NetworkInterface.1.SubnetId"), want...)
	}
}

func TestNotices(t *testing.T) {
	f, p := newFake(t)
	f.on("DescribeSpotInstanceRequests", ok(items("spotInstanceRequestSet",
		"<instanceId>i-1</instanceId><status><code>fulfilled</code></status>",
		"<instanceId>i-2</instanceId><status><code>marked-for-termination</code></status>")))
	wantStrings(t, "notices", value(p.Notices(t.Context()))(t), "i-2")
}

func TestImageFlag(t *testing.T) {
	f, p := newFake(t)
	image := func(arch string) response {
		return ok(items("imagesSet", "<imageId>ami-7</imageId><rootDeviceName>/dev/xvda</rootDeviceName><architecture>"+arch+"</architecture>"))
	}
	f.on("DescribeImages", image("x86_64"), image("arm64"), ok(""))
	p.Catalog.cfg.Image = "ami-7"
	must(t, errorOf(p.Catalog.newestImage(t.Context())))
	wantError(t, errorOf(p.Catalog.newestImage(t.Context())), cfs.Unsupported, "arm64")
	p.Catalog.cfg.Image = "debian-99-*"
	wantError(t, errorOf(p.Catalog.newestImage(t.Context())), cfs.NotFound, "--image")
	wantStrings(t, "IDs", f.sent("DescribeImages", "ImageId.1"), "ami-7", "ami-7", "")
	wantStrings(t, "owners", f.sent("DescribeImages", "Owner.1"), "", "", debianOwner)
}

func TestBandwidths(t *testing.T) {
	f, p := newFake(t)
	network := "<networkInfo>" + items("networkCards", "<baselineBandwidthInGbps>0.256</baselineBandwidthInGbps>") + "</networkInfo>"
	f.on("DescribeInstanceTypes", ok(items("instanceTypeSet", "<instanceType>t3.medium</instanceType>"+network)),
		ok(items("instanceTypeSet", "<instanceType>i4i.2xlarge</instanceType>")))
	if got := value(p.Catalog.Bandwidths(t.Context()))(t); got["t3.medium"] != 0.256 {
		t.Errorf("got %v", got)
	}
	wantError(t, errorOf(p.Catalog.Bandwidths(t.Context())), cfs.Unsupported, "no instance store")
}
