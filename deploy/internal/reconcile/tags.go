package reconcile

import (
	"maps"
	"strconv"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// stateTag holds the State that the cluster should be in.
const stateTag = "state"

// requestTag holds a number that grows with each Up and Down. The supervisor starts afresh when it
// sees a higher one, and otherwise ignores the provider's tags, whose reads may lag.
const requestTag = "request"

// The tags of the budget, in dollars. They are part of a request, and last until one changes them.
const (
	warnTag = "budget-warn"
	stopTag = "budget-stop"
)

// requestOf returns the number of the request in tags, or 0.
func requestOf(tags map[string]string) int64 {
	n, _ := strconv.ParseInt(tags[requestTag], 10, 64)
	return n
}

// budgetOf returns the budget in tags, with the given defaults.
func budgetOf(tags map[string]string, b cost.Budget) cost.Budget {
	for key, limit := range map[string]*float64{warnTag: &b.Warn, stopTag: &b.Stop} {
		if dollars, err := strconv.ParseFloat(tags[key], 64); err == nil && dollars > 0 {
			*limit = dollars
		}
	}
	return b
}

// State is what a cluster should be. Only Up sets StateUp.
type State string

// The states. In all but StateUp, the cluster has no spot instances.
const (
	StateUp         State = "up"
	StateDown       State = "down"
	StateBudgetStop State = "budget-stop"
)

// noticeTag holds the ID of the last instance for which the operator has imitated an interruption
// notice.
const noticeTag = "notice"

// pairedTag is set when the sites have been paired.
const pairedTag = "paired"

// foundedTag is set when all servers of a site have joined. From then on, the site may hold data.
// The value is random, and tells this site from an earlier one.
func foundedTag(site string) string { return "founded-" + site }

// founderTag holds the ID of the instance with which a storage node took part in the founding. Any
// other instance of that node is a replacement.
func founderTag(node string) string { return "founder-" + node }

// memberTag holds the ID of the instance that has a storage node's data: the founder, and later
// each replacement whose rebuild has ended.
func memberTag(node string) string { return "member-" + node }

// replacingTag holds the name of the node that a site is replacing.
func replacingTag(site string) string { return "replacing-" + site }

// forgetSite returns the change of tags that makes a site new.
func forgetSite(t *topology.Topology, site string) map[string]string {
	tags := map[string]string{foundedTag(site): "", replacingTag(site): "", pairedTag: ""}
	for _, n := range t.Servers(site) {
		tags[founderTag(n.Name)], tags[memberTag(n.Name)] = "", ""
	}
	return tags
}

// forgetSites is forgetSite for both sites.
func forgetSites(t *topology.Topology) map[string]string {
	tags := forgetSite(t, topology.SiteA)
	maps.Copy(tags, forgetSite(t, topology.SiteB))
	return tags
}
