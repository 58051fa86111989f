package topology

import (
	"context"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// setRedundancy executes wire.VerbRedundancySet. name is "auto" or the name of a cfs.Redundancy.
func (s *Service) setRedundancy(ctx context.Context, name string) (string, error) {
	m := *s.log.Map()
	settings := &m.Settings
	var err error
	if settings.Redundancy, settings.AutoRedundancy, err = layout.ParseRedundancy(name); err != nil {
		return "", cfs.E("", cfs.Invalid, err)
	}
	if settings.AutoRedundancy {
		settings.Redundancy = layout.Automatic(&m)
	}
	target := layout.Target(&m)
	if !target.OK() {
		return "", cfs.Errorf("", cfs.Invalid, "redundancy %q needs %s: add hardware first", settings.Redundancy, layout.Needs(settings.Redundancy))
	}
	if err := control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpSetSettings, Settings: *settings}); err != nil {
		return "", err
	}
	return fmt.Sprintf("the minimum redundancy is %q; with all devices up, data is stored as %s and survives %s",
		settings.Redundancy, target.Geometry, target.Protection()), nil
}

// RaiseRedundancy raises an automatic minimum to what the installed hardware allows. Only an
// administrator lowers it.
func (s *Service) RaiseRedundancy(ctx context.Context) error {
	m := s.log.Map()
	settings := m.Settings
	if !settings.AutoRedundancy || settings.Redundancy == cfs.RedundancyTwoDevices {
		return nil
	}
	if settings.Redundancy = layout.Proven(m); settings.Redundancy >= m.Settings.Redundancy {
		return nil
	}
	s.cfg.Logger.Info("raising the minimum redundancy", "to", settings.Redundancy.String())
	return control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpSetSettings, Settings: settings})
}

// setSharedWrites executes wire.VerbSharedWritesSet.
func (s *Service) setSharedWrites(ctx context.Context, mode string) (string, error) {
	m := s.log.Map()
	settings, text := m.Settings, "shared writes are "+mode
	switch settings.BufferSharedWrites = mode == wire.SharedWritesBuffered; {
	case !settings.BufferSharedWrites && mode != wire.SharedWritesImmediate:
		return "", cfs.Errorf("", cfs.Invalid, "invalid mode %q: want buffered or immediate", mode)
	case settings == m.Settings:
		return text, nil
	}
	return text, control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpSetSettings, Settings: settings})
}

// releaseReclaim executes wire.VerbReclaimRelease.
func (s *Service) releaseReclaim(ctx context.Context) (string, error) {
	settings := s.log.Map().Settings
	if !settings.ReclaimHeld {
		return "reclaim is not held", nil
	}
	settings.ReclaimHeld = false
	return "released the hold on reclaim", control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpSetSettings, Settings: settings})
}
