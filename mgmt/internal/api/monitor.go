package api

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/mgmt/internal/index"
	"github.com/claudefs/claudefs/mgmt/internal/load"
)

// topInterval is how long the route "top" measures.
const topInterval = time.Second

func healthz(*call) ([]byte, error) { return []byte("ok\n"), nil }

type statusRequest struct {
	OmitGroups bool `json:"omit_groups,omitempty" doc:"Leave the list of placement groups empty. It is most of a large cluster's status."`
}

func status(c *clusterCall, in *statusRequest) (*admin.Status, error) {
	shared, err := c.call.surveys.get(func() (*admin.Status, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), clusterTimeout)
		defer cancel()
		return c.Status(ctx)
	})
	if err != nil {
		return nil, err
	}
	s := *shared
	if in.OmitGroups {
		s.Groups = []admin.Group{}
	}
	v := c.view()
	return v.redactPaths(v.redactStatus(&s)), nil
}

type healthSummary struct {
	State   admin.HealthState `json:"state" enum:"healthy,degraded,critical,unreachable"`
	Reasons []admin.Reason    `json:"reasons"`
	Mutes   []admin.Mute      `json:"mutes"`
}

func health(c *call, _ *empty) (*healthSummary, error) {
	s, err := onCluster(status)(c, &statusRequest{})
	if err == nil {
		return &healthSummary{s.Health.State, s.Health.Reasons, s.Health.Mutes}, nil
	}
	step := `Start the servers. If they are running, check the network, and the --server flag of "cfs mgmt".`
	if cfs.KindOf(err) == cfs.Denied {
		step = `Restart "cfs mgmt" with a --token from "cfs admin token create --role admin", to give it a new certificate.`
	}
	check := healthcheck.ClusterUnreachable.Check()
	reason := admin.Reason{
		Code: string(check.Code), Severity: string(check.Severity), Runbook: check.Runbook(),
		Text: "cannot reach the cluster: " + err.Error(), NextStep: step,
	}
	return &healthSummary{"unreachable", []admin.Reason{reason}, []admin.Mute{}}, nil
}

func loadHistory(c *call, _ *empty) (load.History, error) { return c.cfg.Load.History(), nil }

func top(c *clusterCall, _ *empty) (l *admin.Load, err error) {
	for l, err = range c.Top(c.ctx, topInterval) {
		break
	}
	if err != nil {
		return nil, err
	}
	v := c.view()
	l.Dirs = slices.DeleteFunc(l.Dirs, func(d admin.BusyDir) bool { return !v.shows(d.Path) })
	return l, v.err
}

type traceRequest struct {
	ID     string `json:"id,omitempty" doc:"One operation, in hex digits."`
	Kind   string `json:"kind,omitempty" doc:"Such as create, put_shard or replication."`
	Since  string `json:"since,omitempty" doc:"The longest time since an operation ended, such as 10m. The default is 1h."`
	Limit  int    `json:"limit,omitempty" doc:"The default is 20."`
	Newest bool   `json:"newest,omitempty" doc:"With the kind replication, the newest instead of the slowest."`
}

func traces(c *clusterCall, in *traceRequest) (*admin.Traces, error) {
	since, err := parseDuration("since", in.Since)
	if err != nil {
		return nil, err
	}
	t, err := c.Traces(c.ctx, admin.TraceFilter{ID: in.ID, Kind: in.Kind, Since: since, Limit: in.Limit, Newest: in.Newest})
	if err != nil {
		return nil, err
	}
	v := c.view()
	for _, op := range t.Operations {
		if op.Change != nil && !v.shows(op.Change.Path) {
			op.Change.Path = ""
		}
	}
	return t, v.err
}

func indexStatus(c *call, _ *empty) (index.Status, error) { return statusOf(c.cfg.Index), nil }

// statusOf returns the status of an index that may not be open yet.
func statusOf(open func() (*index.Index, error)) index.Status {
	x, err := open()
	if err != nil {
		return index.Status{State: index.StateBuilding, Error: err.Error()}
	}
	return x.Status()
}
