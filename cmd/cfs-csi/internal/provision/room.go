package provision

import (
	"context"
	"encoding/json"
	"errors"
	"path"

	"github.com/claudefs/claudefs/cfs"
)

// usageXattr holds the usage of a volume just before its latest snapshot, which keeps a copy.
const usageXattr = "user.claudefs.csi.usage"

// usage is what a clone adds to the quotas above it.
type usage struct {
	Snapshot string `json:"snapshot"`
	Bytes    uint64 `json:"bytes"`
	Inodes   uint64 `json:"inodes"`
}

func (p *Provisioner) usageOf(ctx context.Context, v volume) (usage, error) {
	now, err := p.admin.Volume(ctx, v.path)
	if err != nil {
		return usage{}, err
	}
	return usage{Bytes: now.UsedBytes, Inodes: now.UsedInodes}, nil
}

// recordUsage prepares a volume for a snapshot.
func (p *Provisioner) recordUsage(ctx context.Context, v volume, snapshot string) error {
	u, err := p.usageOf(ctx, v)
	if err != nil {
		return err
	}
	u.Snapshot = snapshot
	text, err := json.Marshal(u)
	if err != nil {
		return err
	}
	return p.fs.SetXattr(ctx, cfs.Cred{}, v.ino, usageXattr, text, 0)
}

// recordedUsage returns zero for a snapshot that recordUsage has not prepared.
func (p *Provisioner) recordedUsage(ctx context.Context, s Snapshot) (u usage, _ error) {
	text, err := p.admin.Xattr(ctx, s.root, usageXattr)
	if err != nil || json.Unmarshal(text, &u) != nil || u.Snapshot != s.ID.Name {
		return usage{}, ignoreMissing(err)
	}
	return u, nil
}

// admitClone refuses a clone that would exceed a quota at or above its class, together with the
// running clones. Each attempt would otherwise fill that quota, and fail the other claims' writes.
func (p *Provisioner) admitClone(ctx context.Context, b *build, need usage) error {
	p.mu.Lock()
	b.need = need
	for _, other := range p.builds {
		if other != b && other.running() && other.Volume.Class == b.Volume.Class {
			need.Bytes, need.Inodes = need.Bytes+other.need.Bytes, need.Inodes+other.need.Inodes
		}
	}
	p.mu.Unlock()
	for at, last := path.Dir(b.staging.path), ""; at != last; at, last = path.Dir(at), at {
		switch v, err := p.admin.Volume(ctx, at); {
		case errors.Is(err, cfs.Invalid): // It is an ordinary directory.
		case err != nil:
			return err
		case v.QuotaBytes != 0 && v.UsedBytes+need.Bytes > v.QuotaBytes:
			return cfs.Errorf("", cfs.QuotaExceeded, "clones need %d bytes, but %s uses %d of its quota of %d", need.Bytes, at, v.UsedBytes, v.QuotaBytes)
		case v.QuotaInodes != 0 && v.UsedInodes+need.Inodes > v.QuotaInodes:
			return cfs.Errorf("", cfs.QuotaExceeded, "clones need %d inodes, but %s uses %d of its quota of %d", need.Inodes, at, v.UsedInodes, v.QuotaInodes)
		}
	}
	return nil
}
