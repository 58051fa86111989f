package raftmeta

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/metrics"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// newBackupCluster returns a formed cluster with a master key and about the given number of files.
func newBackupCluster(t testing.TB, voters, files int, readTimeout time.Duration) (*cluster, *masterkey.Ring) {
	material := sha256.Sum256([]byte("backup"))
	key, err := masterkey.Parse(material[:])
	if err != nil {
		t.Fatal(err)
	}
	ring := masterkey.NewRing(key)
	var dirs []string
	for range voters {
		dirs = append(dirs, filepath.Join(t.TempDir(), "raft"))
	}
	name := func(i int) string { return fmt.Sprintf("f%07d", i) }
	if err := BulkLoad(dirs, "test", fsm.BulkTree{Dirs: files / 100, PerDir: 100, List: "list", Dir: name, File: name}); err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, voters, func(cfg *Config) {
		cfg.Dir, cfg.MasterKeys, cfg.backupReadTimeout = dirs[cfg.NodeID-1], ring, readTimeout
	})
	for _, m := range c.members {
		c.beat(m)
	}
	c.wait("the cluster to form", func() bool {
		n := c.leader().node
		_, err := n.own(t.Context(), cfs.Op{Kind: cfs.OpSetCA, CA: cfs.CA{Off: true}})
		return err == nil && n.Map().Identity != cfs.UUID{} && len(n.Map().Nodes) == voters
	})
	return c, ring
}

func (c *cluster) callBackup(_ context.Context, req *wirepb.Backup, reply *wirepb.BackupReply) error {
	return c.call(wire.OpBackup, req, reply)
}

func (c *cluster) backups() []cfs.Backup {
	a, err := c.query(&cfs.Query{Kind: cfs.QueryBackups})
	if err != nil {
		c.t.Fatal(err)
	}
	return a.Backups
}

// stallBackup starts a backup, and stops reading while the leader has a view open.
func (c *cluster) stallBackup(stream uint64) error {
	for reply := (&wirepb.BackupReply{}); reply.Id == 0; {
		if err := c.call(wire.OpBackup, &wirepb.Backup{Action: wirepb.Backup_READ, Stream: stream}, reply); err != nil {
			return err
		}
	}
	return nil
}

func TestBackupReaderTimesOut(t *testing.T) { inBubble(t, testBackupReaderTimesOut) }

func testBackupReaderTimesOut(t *testing.T) {
	c, _ := newBackupCluster(t, 1, 0, 50*time.Millisecond)
	if err := c.stallBackup(1); err != nil && !strings.Contains(err.Error(), "stopped responding") {
		t.Fatal(err)
	}
	c.wait("the record to be dropped", func() bool { return len(c.backups()) == 0 })
	err := c.call(wire.OpBackup, &wirepb.Backup{Action: wirepb.Backup_COMPLETE, Stream: 1}, &wirepb.BackupReply{})
	if err == nil || !strings.Contains(err.Error(), "stopped responding") {
		t.Errorf("completing it: %v", err)
	}
}

// The leader shuts down in the middle of a backup whose reader never returns.
func TestBackupStartsAgainAtTheNextLeader(t *testing.T) {
	inBubble(t, testBackupStartsAgainAtTheNextLeader)
}

func testBackupStartsAgainAtTheNextLeader(t *testing.T) {
	c, _ := newBackupCluster(t, 3, 0, time.Hour)
	stopped := false
	result, err := backup.Take(t.Context(), c.callBackup, backup.Request{Path: filepath.Join(t.TempDir(), "b"), Progress: func(bytes int64) {
		if bytes == 0 || stopped {
			return
		}
		stopped = true
		if _, err := c.leader().node.own(t.Context(), cfs.Op{Kind: cfs.OpReap}); err != nil && !wire.Transient(err) {
			t.Errorf("a command during the backup: %v", err)
		}
		c.close(c.leader())
	}})
	if err != nil {
		t.Fatal(err)
	}
	c.wait("only the complete backup to be left", func() bool {
		list := c.backups()
		return len(list) == 1 && list[0].ID == result.ID && list[0].State == cfs.BackupComplete
	})
}

func TestOneBackupAtATime(t *testing.T) { inBubble(t, testOneBackupAtATime) }

func testOneBackupAtATime(t *testing.T) {
	c, _ := newBackupCluster(t, 1, 0, time.Hour)
	if err := c.stallBackup(1); err != nil {
		t.Fatal(err)
	}
	if err := c.stallBackup(2); !errors.Is(err, cfs.Busy) {
		t.Errorf("a second backup: %v", err)
	}
	if err := c.call(wire.OpBackup, &wirepb.Backup{Action: wirepb.Backup_ABORT, Stream: 1}, nil); err != nil {
		t.Fatal(err)
	}
	c.wait("the next backup to start", func() bool { return c.stallBackup(2) == nil })
	if list := c.backups(); len(list) != 1 {
		t.Errorf("the records are %+v, want one", list)
	}
}

// batchMeter is a store that discards its writes, and notes the size of the largest batch.
type batchMeter struct {
	kv.Store
	kv.Batch
	bytes, largest int
}

func (m *batchMeter) NewBatch() kv.Batch { m.bytes = 0; return m }
func (m *batchMeter) Commit() error      { return nil }
func (m *batchMeter) Close() error       { return nil }

func (m *batchMeter) Set(k, v []byte) error {
	m.bytes += len(k) + len(v)
	m.largest = max(m.largest, m.bytes)
	return nil
}

func TestRestoreBoundsItsBatches(t *testing.T) {
	m, row := &batchMeter{}, make([]byte, 1000)
	s := &steppedKV{Batch: m.NewBatch(), store: m}
	for range 10 * maxStepBytes / len(row) {
		if err := s.Set(nil, row); err != nil {
			t.Fatal(err)
		}
	}
	if m.largest > maxStepBytes {
		t.Errorf("a batch has %d bytes, want at most %d", m.largest, maxStepBytes)
	}
}

// restoreFile restores a backup as node 1, and returns the replica's configuration.
func restoreFile(t testing.TB, path string, ring *masterkey.Ring) Config {
	f, err := OpenBackup(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	key := backup.FromMaster(ring.Current())
	cfg := Config{ClusterID: "test", NodeID: 1, Dir: filepath.Join(t.TempDir(), "raft"), MasterKeys: ring}
	if err = f.Verify(t.Context(), key); err == nil {
		_, err = Restore(t.Context(), cfg, RestoreOptions{File: f, Key: key})
	}
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// The state is large enough for rows to span chunks, and for a restore to take several batches.
func TestRestoreLargeState(t *testing.T) { inBubble(t, testRestoreLargeState) }

func testRestoreLargeState(t *testing.T) {
	testkit.Bulk(t)
	const files = 20_000
	c, ring := newBackupCluster(t, 1, files, time.Hour)
	path := filepath.Join(t.TempDir(), "b")
	if _, err := backup.Take(t.Context(), c.callBackup, backup.Request{Path: path}); err != nil {
		t.Fatal(err)
	}
	restored := restoreFile(t, path, ring)
	c = newCluster(t, 1, func(cfg *Config) { cfg.Dir, cfg.MasterKeys = restored.Dir, ring })
	report, err := c.leader().node.checks.Check(t.Context(), &wirepb.Check{})
	if err != nil || report.Faults > 0 || report.Inodes != files+files/100+2 {
		t.Errorf("the restored state has %v, %v", report, err)
	}
}

// reportCost reports the time for each file and the largest live heap of a benchmark's loop.
func reportCost(b *testing.B, files int, step func()) {
	var peak uint64
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			metrics.Read(sample)
			peak = max(peak, sample[0].Value.Uint64())
			select {
			case <-stop:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	for b.Loop() {
		step()
	}
	close(stop)
	<-done
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*files), "ns/file")
	b.ReportMetric(float64(peak>>20), "peak-heap-MiB")
}

func BenchmarkBackup(b *testing.B) {
	for _, files := range []int{500_000, 2_000_000} {
		b.Run(fmt.Sprint("files=", files), func(b *testing.B) {
			c, ring := newBackupCluster(b, 1, files, time.Hour)
			var path string
			take := func() {
				path = filepath.Join(b.TempDir(), "b")
				if _, err := backup.Take(b.Context(), c.callBackup, backup.Request{Path: path}); err != nil {
					b.Fatal(err)
				}
			}
			take()
			b.Run("take", func(b *testing.B) { reportCost(b, files, take) })
			c.close(c.members[0])
			b.Run("restore", func(b *testing.B) { reportCost(b, files, func() { restoreFile(b, path, ring) }) })
		})
	}
}
