package deploy

import (
	"context"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/reconcile"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

const hoursPerDay = 24

// Budget holds the daily limits in dollars.
type Budget = cost.Budget

// DefaultBudget returns the limits that cfs-dev uses by default.
func DefaultBudget() Budget { return Budget{Warn: cost.DefaultWarn, Stop: cost.DefaultStop} }

// Cost is the spend according to the supervisor's ledger.
type Cost struct {
	cost.Summary
	Budget  *Budget `json:"budget"`  // nil if the supervisor is not running, so none is enforced
	Verdict string  `json:"verdict"` // "ok", "warn" or "stop"; empty without a budget
}

// Cost returns the spend until now.
func (c *Cluster) Cost(ctx context.Context) (*Cost, error) {
	orchestrator, err := c.op.Orchestrator(ctx)
	if err != nil {
		return nil, err
	}
	data, err := provider.Output(ctx, orchestrator, "cat", reconcile.LedgerFile)
	if err != nil {
		return nil, fmt.Errorf("read the ledger: %w", err)
	}
	ledger, err := cost.Parse(data)
	if err != nil {
		return nil, err
	}
	spend := &Cost{Summary: ledger.Summary(time.Now())}
	if status, err := reconcile.ReadStatus(ctx, orchestrator); err == nil {
		spend.Budget, spend.Verdict = &status.Budget, string(status.Budget.Verdict(spend.Summary))
	}
	return spend, nil
}

// Plan is what Up would run.
type Plan struct {
	Resources []string      `json:"resources"` // other than instances
	Nodes     []PlannedNode `json:"nodes"`
	PerDay    float64       `json:"dollars_per_day"` // for the instances
	FastPaths []FastPath    `json:"fast_paths"`
	Limits    []Limit       `json:"limits,omitempty"` // on AWS
}

// PlannedNode is a host in a Plan.
type PlannedNode struct {
	Name     string     `json:"name"`
	Type     string     `json:"type"`
	Spot     bool       `json:"spot"`
	PerHour  float64    `json:"dollars_per_hour"`
	Commands [][]string `json:"commands"`
}

// Plan returns the plan of Up and its cost. It changes nothing.
func (c *Cluster) Plan(ctx context.Context) (*Plan, error) {
	plan, err := c.price(ctx)
	if err != nil {
		return nil, err
	}
	if plan.Resources, err = c.plan(ctx); err != nil {
		return nil, err
	}
	plan.FastPaths = c.plannedPaths()
	plan.Limits, err = c.limits(ctx, plan.PerDay)
	return plan, err
}

// price returns a plan without its resources.
func (c *Cluster) price(ctx context.Context) (*Plan, error) {
	plan, t := new(Plan), c.op.Topology
	prices := map[provider.Instance]float64{}
	for _, n := range t.Nodes {
		offer := provider.Instance{Type: n.Type, Spot: n.Spot()}
		if _, known := prices[offer]; !known {
			perHour, err := c.op.Provider.Price(ctx, offer)
			if err != nil {
				return nil, fmt.Errorf("%w; give the price with --prices", err)
			}
			prices[offer] = perHour
		}
		node := PlannedNode{Name: n.Name, Type: n.Type, Spot: n.Spot(), PerHour: prices[offer], Commands: [][]string{}}
		for _, svc := range t.Services(n, topology.Variant{}) {
			node.Commands = append(node.Commands, svc.Args)
		}
		plan.Nodes = append(plan.Nodes, node)
		plan.PerDay += node.PerHour * hoursPerDay
	}
	return plan, nil
}
