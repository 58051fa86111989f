package raftmeta

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// backupPoll is how long a request waits for its result. It is below the time that a server allows
// for a request that it forwards.
const backupPoll = 300 * time.Millisecond

// errBackupLost has the kind that makes backup.Take start again.
var errBackupLost = cfs.Errorf("", cfs.Conflict, "the backup was interrupted by a change of leader or a timeout")

// backupStreams connects the requests of readers with duties.runBackups.
type backupStreams struct {
	readTimeout time.Duration
	started     chan *backupStream // has room for the one stream that has not ended

	mu   sync.Mutex
	last *backupStream // kept after its end, for repeated requests
}

func newBackupStreams(cfg *Config) *backupStreams {
	return &backupStreams{readTimeout: cmp.Or(cfg.backupReadTimeout, backupReadTimeout), started: make(chan *backupStream, 1)}
}

// backupStream is one backup on its way to a reader.
type backupStream struct {
	request *wirepb.Backup // the first one
	id      atomic.Uint64  // 0 until the backup has a record
	pieces  chan []byte
	stored  chan struct{} // receives a value when the reader has stored the file
	aborted context.Context
	abort   context.CancelFunc
	ended   chan struct{}
	err     error // valid once ended is closed

	mu       chanlock.Mutex // held while a request waits for a piece
	next     uint64
	previous *wirepb.BackupReply // piece next-1
}

// find returns the stream that m names, or nil. The first read of an unknown stream starts it.
func (b *backupStreams) find(m *wirepb.Backup) (*backupStream, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.last != nil && b.last.request.Stream == m.Stream {
		return b.last, nil
	}
	if m.Action != wirepb.Backup_READ || m.Piece > 0 {
		return nil, nil
	}
	if b.last != nil {
		select {
		case <-b.last.ended:
		default:
			return nil, cfs.Errorf("", cfs.Busy, "another backup is in progress")
		}
	}
	s := &backupStream{request: m, pieces: make(chan []byte), stored: make(chan struct{}, 1), ended: make(chan struct{})}
	s.aborted, s.abort = context.WithCancel(context.Background())
	b.last = s
	b.started <- s
	return s, nil
}

// discard drops a stream that has failed, so that the reader's retry does not get its error again.
func (b *backupStreams) discard(s *backupStream) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.last == s {
		b.last = nil
	}
}

// serveBackup serves wire.OpBackup.
func (n *Node) serveBackup(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "backup"
	m := &wirepb.Backup{}
	if err := r.Decode(m); err != nil {
		return wire.Response{}, err
	}
	if err := n.checkRole(r.Peer, op, func(role cfs.Role) bool { return role == cfs.RoleAdmin || role == cfs.RoleStorage }); err != nil {
		return wire.Response{}, err
	}
	d := n.duties.Load()
	if d == nil {
		return wire.Response{}, n.notLeader(op)
	}
	reply, err := d.executeBackup(ctx, m)
	if err == nil {
		return wire.Response{Body: reply}, nil
	}
	if n.duties.Load() != d {
		err = n.notLeader(op)
	}
	return wire.Response{}, err
}

func (d *duties) executeBackup(ctx context.Context, m *wirepb.Backup) (*wirepb.BackupReply, error) {
	s, err := d.backups.find(m)
	if err != nil {
		return nil, err
	}
	done := &wirepb.BackupReply{Done: true}
	switch m.Action {
	case wirepb.Backup_READ:
		if s == nil {
			return nil, errBackupLost
		}
		reply, err := s.read(m.Piece)
		if err != nil && wire.Transient(err) {
			d.backups.discard(s)
		}
		return reply, err
	case wirepb.Backup_COMPLETE:
		if s == nil {
			return done, d.n.checkComplete(m.Id)
		}
		return s.complete()
	case wirepb.Backup_ABORT:
		if s != nil {
			s.abort()
		}
		if m.Id == 0 {
			return done, nil
		}
		_, err := d.n.own(ctx, cfs.Op{Kind: cfs.OpDropBackup, Index: m.Id}) // It may be gone already.
		return done, err
	case wirepb.Backup_REMOVE:
		return done, d.n.removeBackup(ctx, m.Id)
	}
	return nil, cfs.Errorf("backup", cfs.Unsupported, "unknown action %d", m.Action)
}

// read returns a piece, or an empty reply if it is not ready.
func (s *backupStream) read(piece uint64) (*wirepb.BackupReply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.previous != nil && piece == s.next-1 {
		return s.previous, nil
	}
	if piece != s.next {
		return nil, cfs.Errorf("backup", cfs.BadRequest, "piece %d is out of sequence, want %d", piece, s.next)
	}
	select {
	case data := <-s.pieces:
		s.next, s.previous = s.next+1, &wirepb.BackupReply{Data: data, Done: data == nil, Id: s.id.Load()}
		return s.previous, nil
	case <-s.ended:
		return nil, cmp.Or[error](s.err, errBackupLost)
	case <-time.After(backupPoll):
		return &wirepb.BackupReply{}, nil
	}
}

// complete handles the reader's confirmation that the file is durable. It waits up to backupPoll
// until the backup is committed as complete.
func (s *backupStream) complete() (*wirepb.BackupReply, error) {
	select {
	case s.stored <- struct{}{}:
	default:
	}
	select {
	case <-s.ended:
		return &wirepb.BackupReply{Done: true}, s.err
	case <-time.After(backupPoll):
		return &wirepb.BackupReply{}, nil
	}
}

// checkComplete returns nil if a backup is complete, which an earlier leader may have recorded.
func (n *Node) checkComplete(id uint64) error {
	list, err := n.Backups()
	if err == nil && !slices.ContainsFunc(list, func(b cfs.Backup) bool { return b.ID == id && b.State == cfs.BackupComplete }) {
		return errBackupLost
	}
	return err
}

func (n *Node) removeBackup(ctx context.Context, id uint64) error {
	switch err := control.CommitAs(ctx, n.raftLog, "remove backup", cfs.Op{Kind: cfs.OpDropBackup, Index: id}); {
	case cfs.KindOf(err) == cfs.NotFound:
		return cfs.Errorf("", cfs.NotFound, `no backup has the ID %d: see "cfs admin backup list"`, id)
	case err != nil:
		return err
	}
	n.log.Info("removed a backup", "id", id)
	return nil
}
