package api

import (
	"cmp"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/wire"
)

const (
	// activityWindow is the time over which the route "clients" averages.
	activityWindow = 5 * time.Second
	// maxEvents is the size of a whole history.
	maxEvents = 2500
)

func listClients(c *clusterCall, _ *empty) (*admin.Activity, error) {
	return c.MeasureActivity(c.ctx, activityWindow)
}

type eventsRequest struct {
	Kind  string `json:"kind,omitempty" doc:"failure, election, command, change or client."`
	Since string `json:"since,omitempty" doc:"The greatest age, such as 10m."`
	Limit int    `json:"limit,omitempty" doc:"1 to 2500, which is the default."`
}

// listEvents shows commands only to administrators, like the audit log. So it does the names
// of files.
func listEvents(c *clusterCall, in *eventsRequest) (_ *admin.Events, err error) {
	f := admin.EventFilter{Kinds: wire.EventKinds()}
	if f.Since, err = parseDuration("since", in.Since); err != nil {
		return nil, err
	}
	if f.Limit, err = checkLimit(in.Limit, maxEvents, maxEvents); err != nil {
		return nil, err
	}
	if in.Kind != "" {
		f.Kinds = []string{in.Kind}
	}
	if c.call.caller.access < Admin {
		if f.Kinds = slices.DeleteFunc(f.Kinds, func(kind string) bool { return kind == wire.EventCommand }); len(f.Kinds) == 0 {
			return nil, newError(CodeForbidden, "only administrators can see commands")
		}
	}
	events, err := c.ListEvents(c.ctx, f)
	if err == nil && !c.view().all {
		for i, e := range events.Events {
			events.Events[i].Text = cmp.Or(e.Summary, e.Text)
		}
	}
	return events, err
}
