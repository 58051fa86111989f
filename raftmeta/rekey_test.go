package raftmeta

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func randomRing(t *testing.T) *masterkey.Ring {
	key, err := masterkey.Parse([]byte(rand.Text() + rand.Text()))
	if err != nil {
		t.Fatal(err)
	}
	return masterkey.NewRing(key)
}

// holdsText reports whether a file of a stopped replica contains text.
func holdsText(t *testing.T, dir, text string) (found bool) {
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, []byte(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestReceivedAndRecoveredStatesAreEncrypted(t *testing.T) {
	inBubbleOnDisk(t, testReceivedAndRecoveredStatesAreEncrypted)
}

func testReceivedAndRecoveredStatesAreEncrypted(t *testing.T) {
	keys, name := randomRing(t), rand.Text()
	c := newCluster(t, 3, func(cfg *Config) { cfg.MasterKeys, cfg.CompactEntries = keys, 8; noRetention(cfg) })
	c.startBeats()
	c.wait("the first data key", func() bool { return c.leader().node.encrypted() })
	session, lagging := c.session(), c.others(c.leader())[0]
	last := lagging.node.indexes.end.Load()
	c.crash(lagging)
	c.mustCreate(session, 1, name)
	seq := uint64(1)
	c.wait("the log to be truncated", func() bool {
		seq++
		c.mustCreate(session, seq, fmt.Sprint(seq))
		return c.leader().node.indexes.first.Load() > last+16
	})
	applied := c.leader().node.indexes.applied.Load()
	c.start(lagging, nil)
	c.wait("the snapshot", func() bool { return lagging.node.indexes.applied.Load() >= applied })
	c.crashAll()

	cfg := c.config(lagging)
	cfg.MasterKeys = nil
	if _, err := Recover(cfg, RecoverOptions{}); !errors.Is(err, masterkey.ErrMissing) {
		t.Errorf("Recover without the key: %v", err)
	}
	c.mustRecover(lagging, 1)
	for _, m := range c.members {
		if holdsText(t, m.dir, name) {
			t.Errorf("node %d stores a name in plain text", m.id)
		}
	}
	c.start(lagging, nil)
	c.mustFind(name)
}

func TestInterruptedConversionIsCompleted(t *testing.T) {
	inBubbleOnDisk(t, testInterruptedConversionIsCompleted)
}

func testInterruptedConversionIsCompleted(t *testing.T) {
	for _, switched := range []bool{false, true} {
		c, name := newCluster(t, 1, nil), rand.Text()
		m, keys := c.members[0], randomRing(t)
		c.mustCreate(c.session(), 1, name)
		c.close(m)
		cur, err := readCurrent(m.dir)
		if err == nil {
			err = kv.Rekey(filepath.Join(m.dir, cur.kv), filepath.Join(m.dir, kvName(2)), keys)
		}
		if err == nil && switched {
			cur.kv = kvName(2)
			err = writeCurrent(m.dir, cur)
		}
		if err != nil || !holdsText(t, m.dir, name) {
			t.Fatalf("the replica has no plain text to begin with: %v", err)
		}
		c.adjust = func(cfg *Config) { cfg.MasterKeys = keys }
		c.start(m, nil)
		c.mustFind(name)
		if c.close(m); holdsText(t, m.dir, name) {
			t.Errorf("plain text remains; CURRENT was switched: %v", switched)
		}
	}
}

func TestPlainReplicaRefusesEncryptedSnapshot(t *testing.T) {
	inBubble(t, testPlainReplicaRefusesEncryptedSnapshot)
}

func testPlainReplicaRefusesEncryptedSnapshot(t *testing.T) {
	c := newCluster(t, 3, nil)
	_, err := c.members[0].pool.Call(t.Context(), c.members[1].addr, wire.OpSnapshot, &wirepb.Snapshot{Encrypted: true}, nil, nil, nil)
	if !errors.Is(err, cfs.Denied) {
		t.Errorf("got %v, want Denied", err)
	}
}

func TestPreviousKeyIsNeededUntilDataKeysAreWrapped(t *testing.T) {
	inBubble(t, testPreviousKeyIsNeededUntilDataKeysAreWrapped)
}

func testPreviousKeyIsNeededUntilDataKeysAreWrapped(t *testing.T) {
	old, next := randomRing(t), randomRing(t)
	c := newCluster(t, 1, func(cfg *Config) { cfg.MasterKeys = old })
	m := c.members[0]
	c.startBeats()
	c.wait("the first data key", m.node.encrypted)
	c.close(m)
	cfg := c.config(m)
	cfg.MasterKeys = masterkey.NewRing(next.Current(), old.Current())
	if _, err := Recover(cfg, RecoverOptions{}); err != nil { // It applies the whole log.
		t.Fatal(err)
	}
	cfg.MasterKeys = next
	if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), "--previous-master-key-file") {
		t.Errorf("Open without the previous key: %v", err)
	}
}
