package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// giveWayPoll is how often a schedule that gives way checks the free space.
	giveWayPoll = time.Second
	// giveWayRest is the time between two such backups, as a multiple of the first one's duration.
	giveWayRest = 10
)

// awaitRound waits until the next regular round, or until the backups should give way. It returns
// false if ctx has ended.
func (b *backupScheduler) awaitRound(ctx context.Context) bool {
	pause, cancel := context.WithTimeout(ctx, min(b.Every/10, maxBackupPoll))
	defer cancel()
	for ctxtime.Sleep(pause, giveWayPoll) == nil {
		if !b.GiveWay {
			continue
		}
		// A regular round reports a query that keeps failing.
		switch due, err := b.giveWayDue(pause); {
		case err != nil:
		case !due:
			b.stuck.Store(false)
		case !b.stuck.Load() && !b.resting():
			return true
		}
	}
	return ctx.Err() == nil
}

// judgedRound runs a round, and sets stuck if the backups should still give way afterwards. Only
// regular rounds then try again, because each attempt inspects every server.
func (b *backupScheduler) judgedRound(ctx context.Context) error {
	err := b.round(ctx)
	if b.GiveWay {
		due, _ := b.giveWayDue(ctx) // awaitRound checks again.
		b.stuck.Store(due && (err != nil || !b.resting()))
	}
	return err
}

func (b *backupScheduler) resting() bool { return time.Now().Before(b.nextGiveWay) }

// giveWayDue reports whether the scheduled backups should give way, and no server is taking one.
func (b *backupScheduler) giveWayDue(ctx context.Context) (bool, error) {
	space, err := b.query(ctx, &cfs.Query{Kind: cfs.QueryStatfs})
	if err != nil || layout.Spare(space.Statfs.FreeBytes, space.Statfs.TotalBytes) > 0 {
		return false, err
	}
	a, err := b.query(ctx, &cfs.Query{Kind: cfs.QueryBackups})
	if err != nil {
		return false, err
	}
	running := slices.ContainsFunc(a.Backups, func(r cfs.Backup) bool { return r.State < cfs.BackupComplete })
	return !running && layout.WorthReleasing(a.Backups, space.Statfs), nil
}

// giveWay replaces all scheduled backups with a new one if the cluster is short of space, and they
// retain enough of it.
func (b *backupScheduler) giveWay(ctx context.Context, m *cfs.Map) error {
	records, err := b.records(ctx)
	if err != nil || len(records) == 0 || b.resting() {
		return err
	}
	a, err := b.query(ctx, &cfs.Query{Kind: cfs.QueryStatfs})
	if err != nil || !layout.WorthReleasing(records, a.Statfs) {
		return err
	}
	least := layout.LeastRelease(a.Statfs.FreeBytes)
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
