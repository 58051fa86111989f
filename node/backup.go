package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The defaults of BackupSchedule.
const (
	DefaultBackupEvery = 6 * time.Hour
	DefaultBackupKeep  = 4
)

const (
	minBackupEvery = time.Second
	// maxBackupKeep leaves half of the cluster's records for manual backups.
	maxBackupKeep = cfs.MaxBackups / 2
	// maxBackupPoll bounds the time between two checks of the schedule, and so between retries.
	maxBackupPoll = 30 * time.Second
	// backupStopTimeout bounds how long a stopping server waits for the backup directory's disk.
	backupStopTimeout = 3 * time.Second
	backupSuffix      = ".cfsbackup"
)

// BackupSchedule makes a server take metadata backups. Any number of a cluster's servers may have
// one: whichever first finds that a backup is due takes it.
type BackupSchedule struct {
	Dir   string        // for the files; empty turns the schedule off
	Every time.Duration // 0 for DefaultBackupEvery
	Keep  int           // scheduled backups in the whole cluster; 0 for DefaultBackupKeep
	// KeyFile holds the key that encrypts them, if the cluster has no master key.
	KeyFile string
	// GiveWay replaces all scheduled backups with a new one if the cluster is short of space and they
	// retain some. It never does so while reclaim is held, or data is lost or unreadable.
	GiveWay bool
}

// backupScheduler runs a server's BackupSchedule.
type backupScheduler struct {
	BackupSchedule
	n        *Node
	key      *backup.Key
	failure  atomic.Pointer[string] // of the last round
	failures prometheus.Counter

	// newest is the ID of the newest scheduled backup, first seen at newestSeen.
	newest     uint64
	newestSeen time.Time

	nextGiveWay time.Time // the earliest time at which giveWay takes a backup
	// stuck is set if a round has failed to give way. Writers then do not wait for the schedule.
	stuck atomic.Bool
}

// newBackupScheduler checks the schedule and loads its key.
func newBackupScheduler(ctx context.Context, n *Node) (*backupScheduler, error) {
	b := &backupScheduler{BackupSchedule: n.cfg.Backups, n: n, failures: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "claudefs_backup_failures_total", Help: "Failed attempts of this server's backup schedule."})}
	n.registry.MustRegister(b.failures, newFileBackupAge(n), newFileBackupResults(n), backupAge{n, prometheus.NewDesc("claudefs_backup_age_seconds",
		"Age of the newest complete metadata backup, or +Inf if there is none. Only voters export it.", nil, nil)})
	if b.Every == 0 {
		b.Every = DefaultBackupEvery
	}
	if b.Keep == 0 {
		b.Keep = DefaultBackupKeep
	}
	var err error
	switch master := n.cfg.MasterKeys != nil; {
	case b.Dir == "" && n.cfg.Backups != BackupSchedule{}:
		return nil, cfs.Errorf("--backup-dir", cfs.Usage, "required with the other --backup flags")
	case b.Dir == "":
	case b.Every < minBackupEvery:
		return nil, cfs.Errorf("--backup-every", cfs.Usage, "%s is too short, want at least %s", b.Every, minBackupEvery)
	case b.Keep < 1 || b.Keep > maxBackupKeep:
		return nil, cfs.Errorf("--backup-keep", cfs.Usage, "%d is out of range, want 1 to %d", b.Keep, maxBackupKeep)
	case isBelow(b.Dir, n.cfg.DataDir):
		return nil, cfs.Errorf("--backup-dir", cfs.Usage, "%s is inside the data directory, and would be lost with it", b.Dir)
	case master && b.KeyFile != "":
		return nil, cfs.Errorf("--backup-key-file", cfs.Usage, "cannot be used with a master key, which encrypts the backups")
	case !master && b.KeyFile == "":
		return nil, cfs.Errorf("--backup-key-file", cfs.Usage, `required without a master key: create one with "head -c 32 /dev/urandom > FILE"`)
	case !master:
		b.key, err = backup.LoadKey(ctx, b.KeyFile, n.cfg.DataDir)
	}
	return b, err
}

// isBelow reports whether path is dir or lies in it, going by their names.
func isBelow(path, dir string) bool {
	path, errPath := filepath.Abs(path)
	dir, errDir := filepath.Abs(dir)
	return errPath == nil && errDir == nil && strings.HasPrefix(path+"/", dir+"/")
}

// lastFailure returns the reason why the schedule is failing, or "".
func (b *backupScheduler) lastFailure() string {
	if text := b.failure.Load(); text != nil {
		return *text
	}
	return ""
}

// run follows the schedule until ctx ends. It does not wait long for a directory that hangs.
func (b *backupScheduler) run(ctx context.Context) {
	if b.Dir == "" {
		return
	}
	for b.awaitRound(ctx) {
		done := make(chan error, 1)
		go func() { done <- b.judgedRound(ctx) }()
		for waiting := true; waiting; {
			select {
			case err := <-done:
				b.report(ctx, err)
				waiting = false
			case <-time.After(max(b.Every, time.Hour)):
				b.report(ctx, errors.New("the backup takes longer than its interval"))
			case <-ctx.Done():
				select {
				case <-done:
				case <-time.After(backupStopTimeout):
				}
				return
			}
		}
	}
}

func (b *backupScheduler) report(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		b.failure.Store(nil)
		return
	}
	b.failures.Inc()
	text := strings.ToValidUTF8(err.Error(), "?")
	if old := b.failure.Swap(&text); old == nil {
		b.n.log.Error("scheduled backup failed; will retry", "err", err)
	}
}

// round takes a backup if one is due, and applies the retention.
func (b *backupScheduler) round(ctx context.Context) error {
	m, err := b.n.leaderMap(ctx)
	// The lack of a leader is reported elsewhere. After a restore, an administrator may still need
	// the other files.
	if err != nil || m.Settings.ReclaimHeld || m.Identity == (cfs.UUID{}) || m.CA == "" && !m.TLSOff {
		return nil
	}
	if m.Level < cfs.LevelVolumes {
		return fmt.Errorf(`backups need feature level %d: run "cfs admin upgrade finish"`, cfs.LevelVolumes)
	}
	now, err := b.n.clusterTime(ctx)
	if errors.Is(err, cfs.NotLeader) { // The next round asks its successor.
		return nil
	} else if err != nil {
		return err
	}
	records, err := b.records(ctx)
	if err != nil {
		return err
	}
	if b.due(records, now.Time) {
		if _, _, err := b.take(ctx, m, b.newest); err != nil {
			return err
		}
	}
	if b.GiveWay {
		err = b.giveWay(ctx, m)
	}
	keep := b.Keep
	if now.Distrust() != nil { // A wrong time may have made extra backups due.
		keep = maxBackupKeep
	}
	return errors.Join(err, b.prune(ctx, m, keep))
}

// query is a backup.Querier.
func (b *backupScheduler) query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	a, err := b.n.ask(ctx, q)
	if err == nil && a.Kind != cfs.KindOK {
		return nil, cfs.E(q.Kind.String()+" query", a.Kind, nil)
	}
	return a, err
}

// records returns the complete scheduled backups, oldest first.
func (b *backupScheduler) records(ctx context.Context) ([]cfs.Backup, error) {
	a, err := b.query(ctx, &cfs.Query{Kind: cfs.QueryBackups})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(a.Backups, func(r cfs.Backup) bool { return !r.Scheduled || r.State != cfs.BackupComplete }), nil
}

// due reports whether the newest backup is too old. It also consults the monotonic clock, because
// a record's time may lie in the future.
func (b *backupScheduler) due(records []cfs.Backup, now time.Time) bool {
	if len(records) == 0 {
		return true
	}
	last := records[len(records)-1]
	if last.ID != b.newest {
		b.newest, b.newestSeen = last.ID, time.Now()
	}
	return max(now.Sub(time.Unix(0, last.CreatedNS)), time.Since(b.newestSeen)) >= b.Every
}

func (b *backupScheduler) call(ctx context.Context, req *wirepb.Backup, reply *wirepb.BackupReply) error {
	return b.n.leader.call(ctx, wire.OpBackup, req, reply)
}

// take takes a backup. The ID is 0 if another server has taken one since the backup after. take
// does not create the directory, which may be missing because its volume is not mounted.
func (b *backupScheduler) take(ctx context.Context, m *cfs.Map, after uint64) (id uint64, path string, _ error) {
	name := fmt.Sprintf("%s-%s-node%d%s", m.ClusterID, b.n.cfg.now().UTC().Format("20060102T150405.000Z"), b.n.cfg.NodeID, backupSuffix)
	path = filepath.Join(b.Dir, name)
	result, err := backup.Take(ctx, b.call, backup.Request{
		Path: path, Name: fmt.Sprintf("node %d:%s", b.n.cfg.NodeID, path), Key: b.key, Scheduled: true, After: after,
		Query: b.query,
	})
	if cfs.KindOf(err) == cfs.Exists {
		return 0, "", nil
	} else if err != nil {
		return 0, "", err
	}
	return result.ID, path, nil
}

// remove removes backups' records, unless another server does so first.
func (b *backupScheduler) remove(ctx context.Context, records []cfs.Backup) error {
	for _, r := range records {
		err := b.call(ctx, &wirepb.Backup{Action: wirepb.Backup_REMOVE, Id: r.ID}, &wirepb.BackupReply{})
		if err != nil && cfs.KindOf(err) != cfs.NotFound {
			return err
		}
	}
	return nil
}

// prune removes the oldest records beyond keep, and then the files that have no record.
func (b *backupScheduler) prune(ctx context.Context, m *cfs.Map, keep int) error {
	backup.RemoveAbandoned(b.Dir)
	// A file gets its name after its record is complete, so the directory is read first.
	entries, err := hostfs.ReadDir(b.Dir)
	if err != nil {
		return err
	}
	records, err := b.records(ctx)
	if err != nil {
		return err
	}
	kept, surplus := map[uint64]bool{}, max(0, len(records)-keep)
	for i, r := range records {
		kept[r.ID] = i >= surplus
	}
	if err := b.remove(ctx, records[:surplus]); err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(b.Dir, e.Name())
		if !strings.HasSuffix(path, backupSuffix) || !isExpired(path, m, kept) {
			continue
		}
		if err := hostfs.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// isExpired reports whether a file is a scheduled backup of this cluster that is not to be kept.
// An unknown file from before a recovery is left alone, because it may belong to another history.
func isExpired(path string, m *cfs.Map, kept map[uint64]bool) bool {
	f, err := backup.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	keep, known := kept[f.ID]
	return f.Scheduled && f.Identity == m.Identity && !keep && (known || f.Recoveries == m.Settings.Recoveries)
}

// backupAge exports the age of the newest backup that the server's replica knows.
type backupAge struct {
	n    *Node
	desc *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (a backupAge) Describe(out chan<- *prometheus.Desc) { out <- a.desc }

// Collect implements prometheus.Collector.
func (a backupAge) Collect(out chan<- prometheus.Metric) {
	raft := a.n.raft.raft.Load()
	if raft == nil {
		return
	}
	records, err := raft.Backups()
	if err != nil {
		return
	}
	age := math.Inf(1)
	for _, r := range records {
		if r.State == cfs.BackupComplete {
			age = max(0, a.n.cfg.now().Sub(time.Unix(0, r.CreatedNS)).Seconds())
		}
	}
	out <- prometheus.MustNewConstMetric(a.desc, prometheus.GaugeValue, age)
}
