package dirsettings

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// maxBytes bounds the encoding of Settings.
const maxBytes = 256 << 20

// Settings are those of a directory and everything below it, with paths relative to it. Their JSON
// is a stored format.
type Settings struct {
	Volumes   []volume     `json:"volumes,omitempty"` // parents first
	Schedules []schedule   `json:"schedules,omitempty"`
	Owners    []ownerQuota `json:"owner_quotas,omitempty"`
	Grants    []grant      `json:"grants,omitempty"`
}

type volume struct {
	Path        Escaped `json:"path"`
	QuotaBytes  uint64  `json:"quota_bytes"`
	QuotaInodes uint64  `json:"quota_inodes"`
	Scratch     bool    `json:"scratch,omitempty"`
	Inherits    bool    `json:"inherits_quotas,omitempty"`
}

type schedule struct {
	Path         Escaped       `json:"path"`
	Name         Escaped       `json:"name"`
	Every        time.Duration `json:"every_ns"`
	Keep         int           `json:"keep"`
	MountedLimit time.Duration `json:"mounted_limit_ns,omitempty"`
}

// Read returns the present settings of a directory.
func Read(ctx context.Context, a *admin.Client, dir string) (*Settings, error) {
	var s Settings
	volumes, err := a.Volumes(ctx, dir)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		implicit := v.ID == 0 && v.QuotaBytes == 0 && v.QuotaInodes == 0
		if rel, ok := Relative(dir, v.Path); ok && !implicit && v.State != cfs.VolumeRemoving.String() {
			s.Volumes = append(s.Volumes, volume{rel, v.QuotaBytes, v.QuotaInodes, v.Scratch, v.InheritsQuotas})
		}
	}
	schedules, err := a.Schedules(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, c := range schedules {
		if rel, ok := Relative(dir, c.Path); ok {
			s.Schedules = append(s.Schedules, schedule{rel, Escaped(c.Name), c.Every, c.Keep, c.MountedLimit})
		}
	}
	if err := s.saveTenants(ctx, a, dir, volumes); err != nil {
		return nil, err
	}
	return &s, nil
}

// Drop removes the volumes whose paths match.
func (s *Settings) Drop(match func(Escaped) bool) {
	s.Volumes = slices.DeleteFunc(s.Volumes, func(v volume) bool { return match(v.Path) })
}

// Paths returns the directories that have settings.
func (s *Settings) Paths() (paths []Escaped) {
	for _, v := range s.Volumes {
		paths = append(paths, v.Path)
	}
	for _, c := range s.Schedules {
		paths = append(paths, c.Path)
	}
	for _, o := range s.Owners {
		paths = append(paths, o.Path)
	}
	for _, g := range s.Grants {
		paths = append(append(paths, g.ReadWrite...), g.ReadOnly...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// Encode returns the JSON of the settings.
func (s *Settings) Encode() ([]byte, error) { return json.MarshalIndent(s, "", "  ") }

// Parse reverses Encode. It rejects unknown fields, so that a newer version's settings are not
// silently lost.
func Parse(r io.Reader) (*Settings, error) {
	var s Settings
	decoder := json.NewDecoder(io.LimitReader(r, maxBytes))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&s); err != nil {
		return nil, fmt.Errorf("the settings are invalid, or need a newer version: %w", err)
	}
	return &s, nil
}
