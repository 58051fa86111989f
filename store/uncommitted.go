package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// uncommittedFileHeader begins a file of writeRuns, and has the version of its format.
	uncommittedFileHeader = "claudefs-uncommitted 1\n"
	// maxWriteRuns bounds the runs of a device. Further writes are not recorded, so the guard counts
	// them after a restart.
	maxWriteRuns = 4 * cfs.MaxFates
	// A run ends at 1/runShare of the bytes that the guard always tolerates. Less than
	// 1/negligibleShare of those is worth neither a query nor a file.
	runShare        = 16
	negligibleShare = 4
	// commitCheckInterval is the time between two queries for the fates of a device's runs.
	commitCheckInterval = 2 * time.Second
	// deleteDurableAfter is how long a crash may still undo the delete of a shard.
	deleteDurableAfter = 3 * nvme.DefaultCheckpoint
)

// writeRun describes consecutive puts of one session on a device. The fate of its last stripe
// stands for all, so that the leader is not asked about each shard.
type writeRun struct {
	First uint64 // the lowest stripe counter
	Last  nvme.Key
	PG    cfs.PGID // of Last
	Bytes int64
}

// maxWriteRunsBytes returns the size of maxWriteRuns in a file.
func maxWriteRunsBytes() int { return len(encodeWriteRuns(nil)) + maxWriteRuns*binary.Size(writeRun{}) }

func encodeWriteRuns(runs []writeRun) []byte {
	b, _ := binary.Append([]byte(uncommittedFileHeader), binary.LittleEndian, runs) // fixed sizes
	return binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

func decodeWriteRuns(b []byte) (runs []writeRun, ok bool) {
	body := bytes.TrimPrefix(b, []byte(uncommittedFileHeader))
	runs = make([]writeRun, min(len(body)/binary.Size(writeRun{}), maxWriteRuns))
	if _, err := binary.Decode(body, binary.LittleEndian, runs); err != nil || !bytes.Equal(b, encodeWriteRuns(runs)) {
		return nil, false
	}
	return runs, true
}

// trackedRun is a run that is not known to be committed.
type trackedRun struct {
	writeRun
	fate   cfs.Fate
	goneAt time.Time // when the last shard of a dead run was found deleted
}

// uncommittedWrites tracks the puts on a device until they are committed or deleted, and keeps
// them in a file. The stripe table alone cannot distinguish the shards of a crashed writer from
// those that an old table lacks. After a restart, the file explains the former. An old copy of the
// file names only the writes that were in flight when it was made.
type uncommittedWrites struct {
	file      reservedFile  // A server needs it after a stop on a full metadata disk.
	tolerated int64         // see toleratedBytes
	saveNow   chan struct{} // one token

	// Only saveUncommittedOnce uses these.
	stored  []byte // the file's content
	written bool   // the last write has succeeded, so the file has its space
	failing bool   // the last write has failed

	mu        sync.Mutex
	runs      []*trackedRun
	open      map[cfs.SessionID]*trackedRun // the runs that puts extend
	unsaved   int64                         // bytes put since the last save
	saveAfter int64                         // unsaved bytes that trigger a save
}

// loadUncommitted also returns the runs from before the restart, by session.
func (s *Store) loadUncommitted(id cfs.DeviceID, log *nvme.Log) (*uncommittedWrites, map[cfs.SessionID][]writeRun) {
	tolerated := toleratedBytes(log.Stats())
	u := &uncommittedWrites{
		file:      reservedFile{path: s.hintFile(log, ".uncommitted"), capacity: maxWriteRunsBytes()},
		tolerated: tolerated, saveAfter: tolerated / negligibleShare,
		saveNow: make(chan struct{}, 1), open: map[cfs.SessionID]*trackedRun{},
	}
	content, err := u.file.read(func(b []byte) bool { _, ok := decodeWriteRuns(b); return ok })
	if err != nil {
		s.cfg.Logger.Warn("the list of uncommitted writes is damaged or unreadable; reclaim may ask for approval",
			"device", id.String(), "path", string(u.file.path), "err", err)
	}
	runs, _ := decodeWriteRuns(content)
	ask(u.saveNow) // This reserves the file's space before the disk can fill.
	bySession := map[cfs.SessionID][]writeRun{}
	for _, run := range runs {
		u.runs = append(u.runs, &trackedRun{writeRun: run, fate: cfs.FatePending})
		bySession[run.Last.Stripe.Session] = append(bySession[run.Last.Stripe.Session], run)
	}
	return u, bySession
}

// add records a put. It does not wait for the file, so a slow metadata disk delays no write.
func (u *uncommittedWrites) add(rec *nvme.Record) {
	u.mu.Lock()
	defer u.mu.Unlock()
	stripe := rec.Key.Stripe
	run := u.open[stripe.Session]
	if run == nil || run.Bytes >= u.tolerated/runShare {
		if len(u.runs) == maxWriteRuns {
			return
		}
		run = &trackedRun{writeRun: writeRun{First: stripe.Counter}, fate: cfs.FatePending}
		u.runs = append(u.runs, run)
		u.open[stripe.Session] = run
	}
	run.First = min(run.First, stripe.Counter)
	if run.Last.Less(rec.Key) {
		run.Last, run.PG = rec.Key, rec.PG
	}
	run.Bytes += int64(rec.Len)
	u.unsaved += int64(rec.Len)
	if u.unsaved > u.saveAfter {
		ask(u.saveNow)
	}
}

// closePending returns the pending runs if they are worth a query. It ends them, so that the
// response is not applied to a later put.
func (u *uncommittedWrites) closePending() []*trackedRun {
	u.mu.Lock()
	defer u.mu.Unlock()
	var pending []*trackedRun
	var total int64
	for _, run := range u.runs {
		if run.fate == cfs.FatePending {
			pending = append(pending, run)
			total += run.Bytes
		}
	}
	if total <= u.tolerated/negligibleShare && len(pending) < cfs.MaxFates {
		return nil
	}
	clear(u.open)
	return pending
}

func (u *uncommittedWrites) setFates(runs []*trackedRun, fates []cfs.Fate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for i, run := range runs {
		run.fate = fates[i]
	}
}

// prune drops the runs that are committed or durably deleted, and requests a save if the file may
// be outdated.
func (u *uncommittedWrites) prune(has func(nvme.Key) bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.runs) > 0 {
		ask(u.saveNow)
	}
	u.runs = slices.DeleteFunc(u.runs, func(run *trackedRun) bool {
		if run.fate == cfs.FateDead && run.goneAt.IsZero() && !has(run.Last) {
			run.goneAt = time.Now()
		}
		return run.fate == cfs.FateLive || !run.goneAt.IsZero() && time.Since(run.goneAt) > deleteDurableAfter
	})
}

// beginSave returns the content for the file, or nil if none is needed. limit is the guard's.
func (u *uncommittedWrites) beginSave(limit int64) []byte {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.unsaved, u.saveAfter = 0, limit/negligibleShare
	runs := make([]writeRun, len(u.runs))
	var total int64
	for i, run := range u.runs {
		runs[i] = run.writeRun
		total += run.Bytes
	}
	if total <= u.tolerated/negligibleShare {
		return nil
	}
	return encodeWriteRuns(runs)
}

// checkCommits drops a device's runs as they are committed, until ctx ends.
func (s *Store) checkCommits(ctx context.Context, d *device) {
	u := d.uncommitted
	if u.file.path == "" {
		return
	}
	ctxtime.Every(ctx, commitCheckInterval, func(time.Time) {
		for runs := range slices.Chunk(u.closePending(), cfs.MaxFates) {
			refs := make([]cfs.StripeRef, len(runs))
			for i, run := range runs {
				refs[i] = cfs.StripeRef{PG: run.PG, Stripe: run.Last.Stripe}
			}
			fates, err := queryFates(ctx, s.query, refs)
			if err != nil {
				s.cfg.Logger.Debug("cannot check for commits: will retry", "device", d.id.String(), "err", err)
				break
			}
			u.setFates(runs, fates)
		}
		u.prune(d.has)
	})
}

// saveUncommitted keeps a device's file current, until ctx ends. It runs apart from checkCommits,
// because uncommitted writes pile up just when the leader does not respond.
func (s *Store) saveUncommitted(ctx context.Context, d *device) {
	for {
		select {
		case <-d.uncommitted.saveNow:
			s.saveUncommittedOnce(d)
		case <-ctx.Done():
			return
		}
	}
}

// SaveUncommitted records the puts that have arrived while the server was stopping. Without it,
// reclaim may ask for approval after the next start. Mend and all requests must have ended.
func (s *Store) SaveUncommitted() {
	for _, id := range s.Devices() {
		if d := s.find(id); d != nil {
			s.saveUncommittedOnce(d)
		}
	}
}

func (s *Store) saveUncommittedOnce(d *device) {
	u := d.uncommitted
	content := u.beginSave(d.guard.limit(d.log.Stats()))
	if u.written && bytes.Equal(content, u.stored) {
		return
	}
	err := u.file.write(content)
	if err != nil && !u.failing {
		s.cfg.Logger.Warn("cannot store the list of uncommitted writes; after a restart, reclaim may ask for approval",
			"device", d.id.String(), "err", err)
	}
	u.stored, u.written, u.failing = content, err == nil, err != nil
}
