package raftmeta

import (
	"context"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// setRedundancy executes wire.VerbRedundancySet. name is "auto" or the name of a cfs.Redundancy.
func (d *duties) setRedundancy(ctx context.Context, name string) (string, error) {
	m := *d.n.Map()
	s := &m.Settings
	var err error
	if s.Redundancy, s.AutoRedundancy, err = layout.ParseRedundancy(name); err != nil {
		return "", cfs.E("", cfs.Invalid, err)
	}
	if s.AutoRedundancy {
		s.Redundancy = layout.Automatic(&m)
	}
	target := layout.Target(&m)
	if !target.OK() {
		return "", cfs.Errorf("", cfs.Invalid, "redundancy %q needs %s: add hardware first", s.Redundancy, layout.Needs(s.Redundancy))
	}
	if err := control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpSetSettings, Settings: *s}); err != nil {
		return "", err
	}
	return fmt.Sprintf("the minimum redundancy is %q; with all devices up, data is stored as %s and survives %s",
		s.Redundancy, target.Geometry, target.Protection()), nil
}

// raiseRedundancy raises an automatic minimum to what the installed hardware allows. Only an
// administrator lowers it.
func (d *duties) raiseRedundancy(ctx context.Context) error {
	m := d.n.Map()
	s := m.Settings
	if !s.AutoRedundancy || s.Redundancy == cfs.RedundancyTwoDevices {
		return nil
	}
	if s.Redundancy = layout.Proven(m); s.Redundancy >= m.Settings.Redundancy {
		return nil
	}
	d.n.log.Info("raising the minimum redundancy", "to", s.Redundancy.String())
	return control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpSetSettings, Settings: s})
}
