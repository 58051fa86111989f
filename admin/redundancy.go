package admin

import (
	"context"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Layout describes how full stripes are stored when all devices are up.
type Layout struct {
	Geometry        string `json:"geometry"` // K+M, or empty if there are too few devices
	SurvivesNodes   int    `json:"survives_nodes"`
	SurvivesDevices int    `json:"survives_devices"`
	Current         string `json:"current_geometry"` // of new stripes; empty if writes are blocked
}

func newLayout(m *cfs.Map) Layout {
	var l Layout
	if target := layout.Target(m); target.OK() {
		p := target.Protection()
		l.Geometry, l.SurvivesNodes, l.SurvivesDevices = target.Geometry.String(), p.Nodes, p.Devices
	}
	if current, _ := layout.Current(m); current.OK() {
		l.Current = current.Geometry.String()
	}
	return l
}

// String describes the layout and the failures that it survives.
func (l Layout) String() string {
	if l.Geometry == "" {
		return "none: too few devices"
	}
	text := fmt.Sprintf("%s, survives the loss of %s", l.Geometry, cfs.Protection{Nodes: l.SurvivesNodes, Devices: l.SurvivesDevices})
	if l.SurvivesDevices == 0 {
		text = l.Geometry + ", no redundancy"
	}
	if l.Current != "" && l.Current != l.Geometry {
		text += "; new data is written as " + l.Current
	}
	return text
}

// Redundancy describes the minimum redundancy of new data, and its effect.
type Redundancy struct {
	Minimum   string `json:"minimum"`   // the name of a cfs.Redundancy
	Automatic bool   `json:"automatic"` // the minimum rises as hardware is added
	Layout    Layout `json:"layout"`
	Blocked   string `json:"blocked"` // why the live devices cannot take writes, or empty
	// AutoGeometry is the geometry that "auto" would change to, or empty if it is the same.
	AutoGeometry string `json:"auto_geometry"`
}

// Redundancy returns the cluster's redundancy setting.
func (c *Client) Redundancy(ctx context.Context) (*Redundancy, error) {
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, err
	}
	r := &Redundancy{
		Minimum: s.Map.Settings.Redundancy.String(), Automatic: s.Map.Settings.AutoRedundancy,
		Layout: newLayout(s.Map), Blocked: layout.Blocked(s.Map),
	}
	s.Map.Settings.Redundancy = layout.Automatic(s.Map)
	if l := layout.Target(s.Map); l.OK() && !r.Automatic && l.Geometry.String() != r.Layout.Geometry {
		r.AutoGeometry = l.Geometry.String()
	}
	return r, nil
}

// SetRedundancy sets the minimum redundancy to "auto", "two-devices", "node", "device" or "none".
// It fails if the installed hardware cannot provide that minimum.
func (c *Client) SetRedundancy(ctx context.Context, minimum string) error {
	if _, _, err := layout.ParseRedundancy(minimum); err != nil {
		return cfs.E("", cfs.Usage, err)
	}
	_, err := c.execute(ctx, wire.VerbRedundancySet, &wirepb.Admin{Text: minimum})
	return err
}
