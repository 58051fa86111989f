package backups

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// withService runs a test against a running service of a cluster that is still forming.
func withService(t *testing.T, test func(*testing.T, *Service, *controltest.Log)) {
	testkit.Bubble(t, func(t *testing.T) {
		key, err := masterkey.Parse([]byte(rand.Text() + "-" + rand.Text()))
		if err != nil {
			t.Fatal(err)
		}
		log := controltest.New(t)
		s := New(log, Config{NodeID: 1, Now: time.Now, MasterKeys: masterkey.NewRing(key), Logger: slog.New(slog.DiscardHandler)})
		go s.Run(t.Context())
		test(t, s, log)
	})
}

func finishForming(log *controltest.Log) {
	log.MustCommit(cfs.Op{Kind: cfs.OpSetCA, CA: cfs.CA{Off: true}})
}

// readAll fetches all pieces of stream 1.
func readAll(ctx context.Context, s *Service) error {
	for piece := uint64(0); ; piece++ {
		reply, err := s.Serve(ctx, &wirepb.Backup{Action: wirepb.Backup_READ, Stream: 1, Piece: piece})
		if err != nil || reply.Done {
			return err
		}
	}
}

func wantRecords(t *testing.T, log control.Log, want ...cfs.BackupState) {
	t.Helper()
	list, err := control.Read(log, fsm.Backups)
	if err != nil || !slices.EqualFunc(list, want, func(b cfs.Backup, s cfs.BackupState) bool { return b.State == s }) {
		t.Errorf("records = %+v, %v, want the states %v", list, err, want)
	}
}

func TestRetryStartsAfterATransientFailure(t *testing.T) {
	withService(t, func(t *testing.T, s *Service, log *controltest.Log) {
		if err := readAll(t.Context(), s); !errors.Is(err, cfs.Unavailable) {
			t.Fatalf("the first attempt returned %v, want Unavailable", err)
		}
		finishForming(log)
		if err := readAll(t.Context(), s); err != nil || log.Syncs.Load() != 1 {
			t.Fatalf("the retry returned %v after %d syncs", err, log.Syncs.Load())
		}
		if _, err := s.Serve(t.Context(), &wirepb.Backup{Action: wirepb.Backup_COMPLETE, Stream: 1}); err != nil {
			t.Fatal(err)
		}
		wantRecords(t, log, cfs.BackupComplete)
	})
}

func TestUnconfirmedBackupIsDropped(t *testing.T) {
	withService(t, func(t *testing.T, s *Service, log *controltest.Log) {
		finishForming(log)
		if err := readAll(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		wantRecords(t, log, cfs.BackupSealed)
		time.Sleep(2 * defaultReadTimeout)
		wantRecords(t, log)
	})
}
