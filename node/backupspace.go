package node

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// A schedule gives way only to add at least 1/giveWayGain to the free space.
	giveWayGain = 8
	// giveWayRest is the time between two such backups, as a multiple of the first one's duration.
	giveWayRest = 10
)

// giveWay replaces all scheduled backups with a new one if the cluster is short of space, and they
// retain enough of it.
func (b *backupScheduler) giveWay(ctx context.Context, m *cfs.Map) error {
	records, err := b.records(ctx)
	if err != nil || len(records) == 0 || time.Now().Before(b.nextGiveWay) {
		return err
	}
	var held uint64
	for _, r := range records {
		held += r.HeldBytes
	}
	a, err := b.query(ctx, &cfs.Query{Kind: cfs.QueryStatfs})
	if err != nil {
		return err
	}
	free := a.Statfs.FreeBytes
	least := max(1, free/giveWayGain)
	if layout.Spare(free, a.Statfs.TotalBytes) > 0 || held < least {
		return nil
	}
	if gain, err := b.gain(ctx); err != nil || gain < least {
		return err
	}

	began := time.Now()
	defer func() { b.nextGiveWay = time.Now().Add(giveWayRest * time.Since(began)) }()
	id, path, err := b.take(ctx, m, records[len(records)-1].ID)
	if err != nil || id == 0 {
		return err
	}
	if err := b.authenticate(ctx, path); err != nil {
		return errors.Join(err, b.remove(ctx, []cfs.Backup{{ID: id}})) // It must not age out good ones.
	}
	// The backup may have taken long enough for a device to fail.
	gain, err := b.gain(ctx)
	if err != nil || gain == 0 {
		return err
	}
	b.n.log.Warn("the cluster is short of space; removing the older scheduled backups",
		"backups", len(records), "retained", units.Format(gain), "kept", path)
	return b.remove(ctx, records)
}

// gain returns the bytes that giving way would free. It is 0 while the backups must stay.
func (b *backupScheduler) gain(ctx context.Context) (uint64, error) {
	a, err := asAdmin(b.n, func(c *admin.Client) (*admin.SpaceAccount, error) {
		return c.SpaceAccount(ctx, admin.SpaceOptions{})
	})
	if err != nil {
		return 0, err
	}
	return a.ScheduledBackupBytes, nil
}

// authenticate decrypts a whole backup file. Under a master key, backup.Take verifies only the
// checksum.
func (b *backupScheduler) authenticate(ctx context.Context, path string) error {
	f, err := backup.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	key := b.key
	if f.MasterKey {
		if key, err = f.FindKey(ctx, b.n.cfg.MasterKeys, ""); err != nil {
			return err
		}
	}
	return f.Verify(ctx, key)
}
