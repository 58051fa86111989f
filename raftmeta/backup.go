package raftmeta

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The leader takes one backup at a time, in a goroutine that ends with its leadership. Between
// backups, that goroutine drops the records of those that were never completed.

const (
	// backupReadTimeout bounds the wait for the reader to fetch a piece.
	backupReadTimeout = time.Minute
	// minVerifyRate, in bytes per second, extends that timeout while the reader syncs and verifies.
	minVerifyRate = 4 << 20
	// backupSweepInterval is the time between searches for abandoned records.
	backupSweepInterval = 10 * time.Second
)

// Backups returns the backup records that this replica has applied, oldest first.
func (n *Node) Backups() (list []cfs.Backup, err error) {
	err = n.state.view(func(v kv.View) error {
		list, err = fsm.Backups(v)
		return err
	})
	return list, err
}

// addBackupStatus summarizes the backups in r.
func addBackupStatus(r fsm.Reader, reply *wirepb.StatusReply) error {
	list, err := fsm.Backups(r)
	for _, b := range list {
		reply.BackupHeldBytes += b.HeldBytes
		if b.State == cfs.BackupComplete {
			reply.Backups, reply.LastBackupNs = reply.Backups+1, b.CreatedNS
		}
	}
	return err
}

// runBackups produces the streams that serveBackup starts, until ctx ends.
func (d *duties) runBackups(ctx context.Context) {
	for {
		if err := d.dropAbandonedBackups(ctx); err != nil && ctx.Err() == nil {
			d.n.log.Warn("cannot drop an incomplete backup; will retry", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(backupSweepInterval):
		case s := <-d.backups.started:
			streamCtx, cancel := context.WithCancel(ctx)
			stop := context.AfterFunc(s.aborted, cancel)
			s.err = d.takeBackup(streamCtx, s)
			stop()
			cancel()
			if s.err != nil && cfs.KindOf(s.err) != cfs.Exists {
				d.n.log.Warn("backup failed", "id", s.id.Load(), "err", s.err)
			}
			close(s.ended)
		}
	}
}

func (d *duties) dropAbandonedBackups(ctx context.Context) error {
	list, err := d.n.Backups()
	for _, b := range list {
		if b.State != cfs.BackupComplete {
			d.n.log.Info("dropping an incomplete backup", "id", b.ID)
			err = errors.Join(err, control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpDropBackup, Index: b.ID}))
		}
	}
	return err
}

// takeBackup leads a backup through all of its states.
func (d *duties) takeBackup(ctx context.Context, s *backupStream) error {
	n := d.n
	start := cfs.Op{Kind: cfs.OpSetBackup, Name: string(s.request.Name), Exclusive: s.request.Scheduled}
	if err := n.checkBackup(start, s.request.Id); err != nil {
		return err
	}
	key, err := n.backupKey(s.request)
	if err != nil {
		return err
	}
	if err := n.syncSessions(ctx); err != nil {
		return err
	}
	reply, err := n.own(ctx, start)
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, `the cluster has its limit of %d backups: see "cfs admin backup list", and remove one`, cfs.MaxBackups)
	case reply.Kind != cfs.KindOK:
		return cfs.E("start the backup", reply.Kind, nil)
	}
	s.id.Store(reply.Index)
	out := &pieceWriter{ctx: ctx, pieces: s.pieces, timeout: d.backups.readTimeout}
	err = n.state.view(func(v kv.View) error {
		if err := n.raiseBackup(ctx, reply.Index, cfs.BackupSealed); err != nil {
			return err
		}
		return n.dump(v, out, key, reply.Index, s.request.Scheduled)
	})
	if err == nil {
		err = out.send(nil)
	}
	if err != nil {
		return err
	}
	select {
	case <-s.stored:
	case <-time.After(out.timeout + time.Duration(out.bytes/minVerifyRate)*time.Second):
		return errBackupReader
	case <-ctx.Done():
		return cfs.E("backup", cfs.Canceled, ctx.Err())
	}
	if err = n.raiseBackup(ctx, reply.Index, cfs.BackupComplete); err == nil {
		n.log.Info("backup complete", "id", reply.Index, "bytes", out.bytes)
	}
	return err
}

// checkBackup rejects a backup that cannot start. A scheduled one is not needed if another has
// been completed since the one with the ID after.
func (n *Node) checkBackup(start cfs.Op, after uint64) error {
	m := n.Map()
	if m.Identity == (cfs.UUID{}) || m.CA == "" && !m.TLSOff {
		return control.StillForming("backup")
	}
	if err := control.CheckLevel(&cfs.Command{Ops: []cfs.Op{start}}, m.Level); err != nil {
		return err
	}
	list, err := n.Backups()
	newer := func(b cfs.Backup) bool { return b.Scheduled && b.State == cfs.BackupComplete && b.ID > after }
	if start.Exclusive && slices.ContainsFunc(list, newer) {
		return cfs.Errorf("", cfs.Exists, "another server has taken the scheduled backup")
	}
	return err
}

// backupKey returns the key for a backup. The master key takes precedence, because a restore needs
// it for the data keys anyway.
func (n *Node) backupKey(req *wirepb.Backup) (*backup.Key, error) {
	master := n.cfg.MasterKeys.Current()
	switch {
	case master == nil:
		return backup.DecodeKey(req.Key)
	case req.KeyRequired:
		return nil, cfs.Errorf("", cfs.Invalid, "the cluster's master key encrypts its backups: do not name a key file")
	}
	return backup.FromMaster(master), nil
}

// raiseBackup changes a backup's state. It returns as soon as ctx ends, so the caller may hold a
// view: a proposal can wait for a snapshot install, which waits for all views.
func (n *Node) raiseBackup(ctx context.Context, id uint64, state cfs.BackupState) error {
	done := make(chan error, 1)
	n.background.Go(func() {
		done <- control.CommitAs(ctx, n.raftLog, "record the backup", cfs.Op{Kind: cfs.OpSetBackup, Index: id, Flags: uint32(state)})
	})
	select {
	case err := <-done:
		if cfs.KindOf(err) == cfs.NotFound {
			return cfs.Errorf("", cfs.NotFound, "backup %d was removed before it was complete", id)
		}
		return err
	case <-ctx.Done():
		return cfs.E("backup", cfs.Canceled, ctx.Err())
	}
}

// dump writes a backup file with all rows of r.
func (n *Node) dump(r fsm.Reader, out *pieceWriter, key *backup.Key, id uint64, scheduled bool) error {
	m, err := fsm.ReadMap(r)
	if err != nil {
		return err
	}
	members, err := fsm.ReadMembers(r)
	if err != nil {
		return err
	}
	h := backup.Header{
		Identity: m.Identity, ID: id, CreatedNS: n.cfg.Clock.Now().UnixNano(), Term: n.lead.Load().term,
		Level: uint32(m.Level), Recoveries: m.Settings.Recoveries, Voter: n.cfg.NodeID, Site: n.cfg.Site, Scheduled: scheduled,
	}
	copy(h.Cluster[:], m.ClusterID)
	if i := slices.IndexFunc(members, func(m fsm.Member) bool { return !m.Learner }); i >= 0 {
		h.Voter = members[i].ID
	}
	w, err := backup.NewWriter(out, h, key)
	if err != nil {
		return err
	}
	var pair []byte
	err = r.Scan(nil, nil, func(k, v []byte) (bool, error) {
		pair = kv.AppendPair(pair[:0], k, v)
		_, err := w.Write(pair)
		return true, err
	})
	if err != nil {
		return err
	}
	return w.Close()
}

var errBackupReader = cfs.Errorf("", cfs.IO, "the leader gave up the backup, because its reader stopped responding")

// pieceWriter hands each write to the stream's reader.
type pieceWriter struct {
	ctx     context.Context
	pieces  chan<- []byte
	timeout time.Duration
	bytes   int64
}

// Write implements io.Writer.
func (w *pieceWriter) Write(p []byte) (int, error) {
	w.bytes += int64(len(p))
	return len(p), w.send(bytes.Clone(p))
}

// send waits until the reader has taken a piece. A nil piece ends the file.
func (w *pieceWriter) send(piece []byte) error {
	select {
	case w.pieces <- piece:
		return nil
	case <-time.After(w.timeout):
		return errBackupReader
	case <-w.ctx.Done():
		return cfs.E("backup", cfs.Canceled, w.ctx.Err())
	}
}
