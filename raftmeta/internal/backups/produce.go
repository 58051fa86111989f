package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// defaultReadTimeout bounds the wait for the reader to fetch a piece.
	defaultReadTimeout = time.Minute
	// minVerifyRate, in bytes per second, extends that timeout while the reader syncs and verifies.
	minVerifyRate = 4 << 20
	// sweepInterval is the time between searches for abandoned records.
	sweepInterval = 10 * time.Second
)

// AddStatus summarizes the backups in r.
func AddStatus(r fsm.Reader, reply *wirepb.StatusReply) error {
	last, err := lastFileBackup(r)
	if err != nil {
		return err
	}
	reply.FileBackup = &wirepb.FileBackup{CreatedNs: last.CreatedNS, Path: []byte(last.Path)}
	list, err := fsm.Backups(r)
	for _, b := range list {
		reply.BackupHeldBytes += b.HeldBytes
		if b.State == cfs.BackupComplete {
			reply.Backups, reply.LastBackupNs = reply.Backups+1, b.CreatedNS
		}
	}
	return err
}

// Run produces the streams that Serve starts, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	defer s.proposals.Wait()
	for {
		if err := s.dropAbandoned(ctx); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot drop an incomplete backup; will retry", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(sweepInterval):
		case st := <-s.started:
			streamCtx, cancel := context.WithCancel(ctx)
			stop := context.AfterFunc(st.aborted, cancel)
			st.err = s.takeBackup(streamCtx, st)
			stop()
			cancel()
			if st.err != nil && cfs.KindOf(st.err) != cfs.Exists {
				s.cfg.Logger.Warn("backup failed", "id", st.id.Load(), "err", st.err)
			}
			close(st.ended)
		}
	}
}

func (s *Service) dropAbandoned(ctx context.Context) error {
	list, err := control.Read(s.log, fsm.Backups)
	for _, b := range list {
		if b.State != cfs.BackupComplete {
			s.cfg.Logger.Info("dropping an incomplete backup", "id", b.ID)
			err = errors.Join(err, control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpDropBackup, Index: b.ID}))
		}
	}
	return err
}

// takeBackup leads a backup through all of its states.
func (s *Service) takeBackup(ctx context.Context, st *stream) error {
	start := ops.SetBackup{Name: string(st.request.Name), Scheduled: st.request.Scheduled}.Op()
	if err := s.checkBackup(start, st.request.Id); err != nil {
		return err
	}
	key, err := s.backupKey(st.request)
	if err != nil {
		return err
	}
	if err := s.log.SyncSessions(ctx); err != nil {
		return err
	}
	reply, err := s.log.Propose(ctx, start)
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, `the cluster has its limit of %d backups: see "cfs admin backup list", and remove one`, cfs.MaxBackups)
	case reply.Kind != cfs.KindOK:
		return cfs.E("start the backup", reply.Kind, nil)
	}
	st.id.Store(reply.Index)
	out := &pieceWriter{ctx: ctx, pieces: st.pieces, timeout: cmp.Or(s.cfg.ReadTimeout, defaultReadTimeout)}
	err = s.log.View(func(v fsm.Reader) error {
		if err := s.setState(ctx, reply.Index, cfs.BackupSealed); err != nil {
			return err
		}
		return s.dump(v, out, key, reply.Index, st.request.Scheduled)
	})
	if err == nil {
		err = out.send(nil)
	}
	if err != nil {
		return err
	}
	select {
	case <-st.stored:
	case <-time.After(out.timeout + time.Duration(out.bytes/minVerifyRate)*time.Second):
		return errBackupReader
	case <-ctx.Done():
		return cfs.E("backup", cfs.Canceled, ctx.Err())
	}
	if err = s.setState(ctx, reply.Index, cfs.BackupComplete); err == nil {
		s.cfg.Logger.Info("backup complete", "id", reply.Index, "bytes", out.bytes)
	}
	return err
}

// checkBackup rejects a backup that cannot start. A scheduled one is not needed if another has
// been completed since the one with the ID after.
func (s *Service) checkBackup(start cfs.Op, after uint64) error {
	m := s.log.Map()
	if m.Identity == (cfs.UUID{}) || m.CA == "" && !m.TLSOff {
		return control.StillForming("backup")
	}
	if err := control.CheckLevel(&cfs.Command{Ops: []cfs.Op{start}}, m.Level); err != nil {
		return err
	}
	list, err := control.Read(s.log, fsm.Backups)
	newer := func(b cfs.Backup) bool { return b.Scheduled && b.State == cfs.BackupComplete && b.ID > after }
	if ops.AsSetBackup(&start).Scheduled && slices.ContainsFunc(list, newer) {
		return cfs.Errorf("", cfs.Exists, "another server has taken the scheduled backup")
	}
	return err
}

// backupKey returns the key for a backup. The master key takes precedence, because a restore needs
// it for the data keys anyway.
func (s *Service) backupKey(req *wirepb.Backup) (*backup.Key, error) {
	master := s.cfg.MasterKeys.Current()
	switch {
	case master == nil:
		return backup.DecodeKey(req.Key)
	case req.KeyRequired:
		return nil, cfs.Errorf("", cfs.Invalid, "the cluster's master key encrypts its backups: do not name a key file")
	}
	return backup.FromMaster(master), nil
}

// setState changes a backup's state. It returns as soon as ctx ends, so the caller may hold a
// view: a proposal can wait for a snapshot install, which waits for all views.
func (s *Service) setState(ctx context.Context, id uint64, state cfs.BackupState) error {
	done := make(chan error, 1)
	s.proposals.Go(func() {
		done <- control.CommitAs(ctx, s.log, "record the backup", ops.SetBackup{ID: id, State: state}.Op())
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
func (s *Service) dump(r fsm.Reader, out *pieceWriter, key *backup.Key, id uint64, scheduled bool) error {
	m, err := fsm.ReadMap(r)
	if err != nil {
		return err
	}
	members, err := fsm.ReadMembers(r)
	if err != nil {
		return err
	}
	h := backup.Header{
		Identity: m.Identity, ID: id, CreatedNS: s.cfg.Now().UnixNano(), Term: s.cfg.Term,
		Level: uint32(m.Level), Recoveries: m.Settings.Recoveries, Voter: s.cfg.NodeID, Site: s.cfg.Site, Scheduled: scheduled,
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
