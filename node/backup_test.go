package node

import (
	"crypto/rand"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/raftmeta"
)

func randomKeyFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func backupAdmin(t *testing.T, addrs ...string) *admin.Client {
	a, err := admin.New(admin.Config{Network: testNetwork, Servers: addrs, Timeout: testPatience})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	return a
}

// firstBlocks returns the first block of every shard on a node's devices.
func firstBlocks(t *testing.T, n *Node) map[nvme.Record]string {
	buf, err := n.devices.arena.Get(t.Context(), cfs.BlockSize)
	if err != nil {
		t.Fatal(err)
	}
	defer buf.Release()
	blocks := map[nvme.Record]string{}
	for _, log := range n.devices.logs() {
		for _, rec := range log.List(nil, cfs.MaxFates) {
			_, err := log.Get(t.Context(), rec.Key, 0, cfs.BlockSize, buf)
			if err == nil {
				blocks[rec] = string(buf.Bytes()[:cfs.BlockSize])
			} else if !errors.Is(err, cfs.NotFound) { // A write that was retried deletes its first shards.
				t.Fatal(err)
			}
		}
	}
	return blocks
}

// The original cluster and two restores of one backup each write the same zeros, so the shards are
// the key stream itself.
func TestRestoreTwiceReusesNoKeyStream(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestoreTwiceReusesNoKeyStream)
}

func testRestoreTwiceReusesNoKeyStream(t *testing.T) {
	cfg := aloneConfig(t, t.TempDir())
	var err error
	if cfg.MasterKeys, err = (masterkey.Options{Source: masterkey.Source{File: randomKeyFile(t)}}).Load(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	path, zeros := filepath.Join(t.TempDir(), "b"), make([]byte, 256<<10)
	seen := map[nvme.Record]string{}
	salts := map[[16]byte]int{}
	for history := range 3 {
		if history > 0 {
			err := os.RemoveAll(cfg.DataDir)
			if err == nil {
				_, err = Restore(t.Context(), RestoreConfig{From: path, DataDir: cfg.DataDir, Devices: cfg.Devices, MasterKeys: cfg.MasterKeys})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		n := start(t, cfg)
		c := dial(t, []string{n.Addr()})
		if history == 0 {
			writeFile(t, c, "old", zeros)
			if _, err := backupAdmin(t, n.Addr()).CreateBackup(t.Context(), path, admin.BackupOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		writeFile(t, c, "new", zeros)
		old, err := c.Lookup(t.Context(), cfs.RootIno, "old")
		if err != nil {
			t.Fatal(err)
		}
		checkFile(t, c, old.Ino, "the file in the backup", zeros)
		closeClient(t, c)

		fresh, earlier := firstBlocks(t, n), slices.Collect(maps.Values(seen))
		maps.DeleteFunc(fresh, func(rec nvme.Record, block string) bool { return seen[rec] == block })
		if len(fresh) == 0 {
			t.Fatalf("history %d wrote no new shard", history)
		}
		for rec, block := range fresh {
			if block == string(zeros[:cfs.BlockSize]) || slices.Contains(earlier, block) {
				t.Errorf("history %d: shard %v is plain text, or repeats a key stream", history, rec.Key)
			}
			for other := range seen {
				if rec.Key.Stripe.Session <= other.Key.Stripe.Session {
					t.Fatalf("history %d: stripe %v is not above %v", history, rec.Key.Stripe, other.Key.Stripe)
				}
			}
		}
		for _, g := range n.raft.Map().Groups {
			if first, used := salts[g.Salt]; g.Writable && (used || g.Key == 0) {
				t.Errorf("history %d: group %d is plain, or has a salt of history %d", history, g.ID, first)
			}
			salts[g.Salt] = history
		}
		maps.Copy(seen, fresh)
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRestoreAndRecoverRenewTheDataKey(t *testing.T) {
	testkit.Slow(t)
	for _, name := range []string{"restore", "restore with a new master key", "restore of plain text", "recover"} {
		t.Run(name, func(t *testing.T) { inBubble(t, func(t *testing.T) { testDataKeyIsRenewed(t, name) }) })
	}
}

func testDataKeyIsRenewed(t *testing.T, name string) {
	cfg, path, master := aloneConfig(t, t.TempDir()), filepath.Join(t.TempDir(), "b"), randomKey(t)
	if name != "restore of plain text" {
		cfg.MasterKeys = masterkey.NewRing(master)
	}
	data := []byte(strings.Repeat("data", 50_000))
	write := func(n *Node, name string) {
		c := dial(t, []string{n.Addr()})
		writeFile(t, c, name, data)
		closeClient(t, c)
	}
	n := start(t, cfg)
	write(n, "old")
	retired := n.raft.Map().Encryption.Key
	_, err := backupAdmin(t, n.Addr()).CreateBackup(t.Context(), path, admin.BackupOptions{})
	check(t, errors.Join(err, n.Close()))

	if cfg.MasterKeys = masterkey.NewRing(master); name == "restore with a new master key" {
		cfg.MasterKeys = masterkey.NewRing(randomKey(t), master)
	}
	var encrypted bool
	if name == "recover" {
		s, err := OpenSurvivor(cfg.DataDir)
		check(t, err)
		s.MasterKeys = cfg.MasterKeys
		done, err := s.Recover(raftmeta.RecoverOptions{}, cfg.Logger)
		check(t, errors.Join(err, s.Close()))
		encrypted = done.Encrypted
	} else {
		check(t, os.RemoveAll(cfg.DataDir))
		done, err := Restore(t.Context(), RestoreConfig{From: path, DataDir: cfg.DataDir, Devices: cfg.Devices, MasterKeys: cfg.MasterKeys})
		check(t, err)
		encrypted = done.Encrypted
	}
	n = start(t, cfg)
	write(n, "new")
	m := n.raft.Map()
	reused := slices.ContainsFunc(m.Groups, func(g cfs.PG) bool { return g.ID >= m.Encryption.FirstGroup && g.Key == retired })
	if !encrypted || reused {
		t.Errorf("encrypted: %v; a new group has the old key %d: %v", encrypted, retired, reused)
	}
	verifyFiles(t, []string{n.Addr()}, map[string][]byte{"old": data, "new": data})
}

// The device file is either left in the data directory, or put back after the restore.
func TestRestoreKeepsTheDeviceFile(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testRestoreKeepsTheDeviceFile)
}

func testRestoreKeepsTheDeviceFile(t *testing.T) {
	dir := t.TempDir()
	cfg := aloneConfig(t, dir)
	cfg.Devices, cfg.UseDefaults, cfg.DeviceFileBytes = nil, true, minDeviceFileBytes
	path, aside, data := filepath.Join(dir, "b"), filepath.Join(dir, "aside"), []byte(strings.Repeat("data", 50_000))
	n := start(t, cfg)
	c := dial(t, []string{n.Addr()})
	writeFile(t, c, "f", data)
	closeClient(t, c)
	if _, err := backupAdmin(t, n.Addr()).CreateBackup(t.Context(), path, admin.BackupOptions{}); err != nil {
		t.Fatal(err)
	}
	restore := func() error {
		_, err := Restore(t.Context(), RestoreConfig{From: path, DataDir: cfg.DataDir})
		return err
	}
	putBack := func() error { return os.Rename(aside, cfg.deviceFile()) }
	for _, steps := range [][2]func() error{{putBack, restore}, {restore, putBack}} {
		err := errors.Join(n.Close(), os.Rename(cfg.deviceFile(), aside), os.RemoveAll(cfg.DataDir), os.Mkdir(cfg.DataDir, 0o700), steps[0](), steps[1]())
		if err != nil {
			t.Fatal(err)
		}
		n = start(t, Config{Network: testNetwork, Boot: testBoot, DataDir: cfg.DataDir, UseDefaults: true})
		c := dial(t, []string{n.Addr()})
		attr, err := c.Lookup(t.Context(), cfs.RootIno, "f")
		if err != nil {
			t.Fatal(err)
		}
		checkFile(t, c, attr.Ino, "the restored file", data)
		closeClient(t, c)
	}
}

func TestServerRefusesInterruptedRestore(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testServerRefusesInterruptedRestore)
}

func testServerRefusesInterruptedRestore(t *testing.T) {
	cfg, path := aloneConfig(t, t.TempDir()), filepath.Join(t.TempDir(), "b")
	n := start(t, cfg)
	closeClient(t, dial(t, []string{n.Addr()}))
	_, err := backupAdmin(t, n.Addr()).CreateBackup(t.Context(), path, admin.BackupOptions{})
	check(t, errors.Join(err, n.Close(), os.RemoveAll(cfg.DataDir), os.MkdirAll(filepath.Join(cfg.DataDir, stagingDir, raftDir), 0o700)))

	wantError(t, runToFailure(t, cfg), cfs.Usage, "a restore is running or was interrupted")
	_, err = Restore(t.Context(), RestoreConfig{From: path, DataDir: cfg.DataDir})
	check(t, err)
	start(t, cfg)
}

func TestBackupSchedule(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testBackupSchedule)
}

func testBackupSchedule(t *testing.T) {
	dir, keyFile := filepath.Join(t.TempDir(), "backups"), randomKeyFile(t)
	addrs, nodes := startNodes(t, t.TempDir(), 3, func(cfg *Config) {
		cfg.Backups = BackupSchedule{Dir: dir, Every: time.Second, Keep: 1, KeyFile: keyFile}
	})
	a := backupAdmin(t, addrs...)
	status := func(ok func(*admin.Status) bool) func() bool {
		return func() bool {
			s, err := a.Status(t.Context())
			return err == nil && ok(s)
		}
	}
	failing := func(s *admin.Status) bool {
		return strings.Contains(strings.Join(s.Health.Problems, "\n"), "scheduled backups are failing")
	}
	testkit.Eventually(t, "status reports the missing directory", status(failing))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "status reports a backup", status(func(s *admin.Status) bool { return s.Backups.LastNS > 0 && !failing(s) }))
	manual, err := a.CreateBackup(t.Context(), filepath.Join(dir, "manual"+backupSuffix), admin.BackupOptions{KeyFile: keyFile})
	if err != nil {
		t.Fatal(err)
	}

	var leader int
	testkit.Eventually(t, "a leader", func() bool {
		leader = slices.IndexFunc(nodes, func(n *Node) bool { return n.raft.Leads() })
		return leader >= 0
	})
	if err := nodes[leader].Close(); err != nil {
		t.Fatal(err)
	}
	lastIndex := nodes[leader].raft.raft.Load().Status().LastIndex
	testkit.Eventually(t, "only the manual backup and one of the new leader are left", func() bool {
		list, err := a.Backups(t.Context())
		list = slices.DeleteFunc(list, func(b admin.Backup) bool { return b.State != cfs.BackupComplete.String() })
		files, _ := filepath.Glob(filepath.Join(dir, "*"+backupSuffix))
		if err != nil || len(list) != 2 || len(files) != 2 || list[0].ID != manual.ID || list[1].ID <= lastIndex {
			return false
		}
		f, err := backup.Open(list[1].Name[strings.Index(list[1].Name, ":")+1:])
		return err == nil && f.Close() == nil && slices.Contains(files, manual.Path)
	})
	families, err := nodes[(leader+1)%3].registry.Gather()
	exported := false
	for _, f := range families {
		exported = exported || f.GetName() == "claudefs_backup_age_seconds" && f.Metric[0].GetGauge().GetValue() < time.Hour.Seconds()
	}
	if err != nil || !exported {
		t.Errorf("the age of the backup is not exported (%v)", err)
	}
}

func TestBackupScheduleIsChecked(t *testing.T) {
	cfg, keyFile := aloneConfig(t, t.TempDir()), randomKeyFile(t)
	for want, schedule := range map[string]BackupSchedule{
		"required with":        {Every: time.Hour},
		"too short":            {Dir: "/b", Every: -1, KeyFile: keyFile},
		"out of range":         {Dir: "/b", Keep: cfs.MaxBackups, KeyFile: keyFile},
		"inside the data":      {Dir: cfg.DataDir + "/b", KeyFile: keyFile},
		"without a master key": {Dir: "/b"},
		"no such file":         {Dir: "/b", KeyFile: keyFile + ".missing"},
	} {
		cfg.Backups = schedule
		if _, err := Start(t.Context(), cfg); !errors.Is(err, cfs.Usage) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", schedule, err, want)
		}
	}
}

func TestBackupsStayWhileTheStateIsAhead(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var jump atomic.Int64
		cfg := aloneConfig(t, t.TempDir())
		cfg.ClockJump = func() time.Duration { return time.Duration(jump.Load()) }
		cfg.Backups = BackupSchedule{Dir: t.TempDir(), Every: 10 * time.Second, Keep: 2, KeyFile: randomKeyFile(t)}
		n := start(t, cfg)
		wantFiles := func(what string, least, most int) {
			t.Helper()
			time.Sleep(35 * time.Second)
			if files, err := os.ReadDir(cfg.Backups.Dir); err != nil || len(files) < least || len(files) > most {
				t.Errorf("%s: %d backups, want %d to %d: %v", what, len(files), least, most, err)
			}
		}
		wantFiles("with the right time", 2, 3)
		jump.Store(int64(-8 * time.Hour))
		wantFiles("while the state is ahead", 5, 6)
		if _, err := backupAdmin(t, n.Addr()).ResetClock(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantFiles("after a reset", 2, 3)
	})
}
