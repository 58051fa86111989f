package api

import "github.com/claudefs/claudefs/admin"

// space does not ask for a new count, so polling it costs the leader no more than polling the
// status does.
func space(c *clusterCall, _ *empty) (*admin.SpaceAccount, error) {
	a, err := c.SpaceAccount(c.ctx, admin.SpaceOptions{})
	if err != nil {
		return nil, err
	}
	c.view().redactSpace(a)
	return a, nil
}

// redactSpace removes the names of directories and snapshots, unless the caller may see all paths.
func (v *view) redactSpace(a *admin.SpaceAccount) {
	if v.all {
		return
	}
	for i, action := range a.Actions {
		a.Actions[i] = action.Anonymous()
	}
}
