package backups

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Log is what the service needs of the leader.
type Log interface {
	control.Log
	// SyncSessions returns when every client has committed its dirty data.
	SyncSessions(ctx context.Context) error
}

// Config configures a Service.
type Config struct {
	// NodeID, Site, Term and the time are recorded in the header of a backup.
	NodeID cfs.NodeID
	Site   uint8
	Term   uint64
	Now    func() time.Time

	MasterKeys  *masterkey.Ring // if nil, the reader supplies the key
	ReadTimeout time.Duration   // for the reader to fetch a piece; zero means one minute
	Logger      *slog.Logger
}

// Service takes backups during one term. It is safe for concurrent use.
type Service struct {
	log       Log
	cfg       Config
	started   chan *stream   // buffers the one stream that has not ended
	proposals sync.WaitGroup // goroutines of setState

	mu   sync.Mutex
	last *stream // kept after its end, for repeated requests
}

// New returns a service. The caller starts Run.
func New(log Log, cfg Config) *Service {
	return &Service{log: log, cfg: cfg, started: make(chan *stream, 1)}
}

// pollTimeout is how long a request waits for its result. It is below the time that a server allows
// for a request that it forwards.
const pollTimeout = 300 * time.Millisecond

// errBackupLost has the kind that makes backup.Take start again.
var errBackupLost = cfs.Errorf("", cfs.Conflict, "the backup was interrupted by a change of leader or a timeout")

// stream is one backup in transit to a reader.
type stream struct {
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
func (s *Service) find(m *wirepb.Backup) (*stream, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil && s.last.request.Stream == m.Stream {
		return s.last, nil
	}
	if m.Action != wirepb.Backup_READ || m.Piece > 0 {
		return nil, nil
	}
	if s.last != nil {
		select {
		case <-s.last.ended:
		default:
			return nil, cfs.Errorf("", cfs.Busy, "another backup is in progress")
		}
	}
	st := &stream{request: m, pieces: make(chan []byte), stored: make(chan struct{}, 1), ended: make(chan struct{})}
	st.aborted, st.abort = context.WithCancel(context.Background())
	s.last = st
	s.started <- st
	return st, nil
}

// discard drops a stream that has failed, so that the reader's retry does not get its error again.
func (s *Service) discard(st *stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last == st {
		s.last = nil
	}
}

// Serve executes a request. If the result is not ready the reply is empty, and the reader repeats
// the request.
func (s *Service) Serve(ctx context.Context, m *wirepb.Backup) (*wirepb.BackupReply, error) {
	st, err := s.find(m)
	if err != nil {
		return nil, err
	}
	done := &wirepb.BackupReply{Done: true}
	switch m.Action {
	case wirepb.Backup_READ:
		if st == nil {
			return nil, errBackupLost
		}
		reply, err := st.read(m.Piece)
		if err != nil && wire.Transient(err) {
			s.discard(st)
		}
		return reply, err
	case wirepb.Backup_COMPLETE:
		if st == nil {
			return done, s.checkComplete(m.Id)
		}
		return st.complete()
	case wirepb.Backup_ABORT:
		if st != nil {
			st.abort()
		}
		if m.Id == 0 {
			return done, nil
		}
		_, err := s.log.Propose(ctx, cfs.Op{Kind: cfs.OpDropBackup, Index: m.Id}) // It may be gone.
		return done, err
	case wirepb.Backup_REMOVE:
		return done, s.removeBackup(ctx, m.Id)
	}
	return nil, cfs.Errorf("backup", cfs.Unsupported, "unknown action %d", m.Action)
}

// read returns a piece, or an empty reply if it is not ready.
func (st *stream) read(piece uint64) (*wirepb.BackupReply, error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.previous != nil && piece == st.next-1 {
		return st.previous, nil
	}
	if piece != st.next {
		return nil, cfs.Errorf("backup", cfs.BadRequest, "piece %d is out of sequence, want %d", piece, st.next)
	}
	select {
	case data := <-st.pieces:
		st.next, st.previous = st.next+1, &wirepb.BackupReply{Data: data, Done: data == nil, Id: st.id.Load()}
		return st.previous, nil
	case <-st.ended:
		return nil, cmp.Or[error](st.err, errBackupLost)
	case <-time.After(pollTimeout):
		return &wirepb.BackupReply{}, nil
	}
}

// complete handles the confirmation that the file is durable. It waits up to pollTimeout
// until the backup is committed as complete.
func (st *stream) complete() (*wirepb.BackupReply, error) {
	select {
	case st.stored <- struct{}{}:
	default:
	}
	select {
	case <-st.ended:
		return &wirepb.BackupReply{Done: true}, st.err
	case <-time.After(pollTimeout):
		return &wirepb.BackupReply{}, nil
	}
}

// checkComplete returns nil if a backup is complete, which an earlier leader may have recorded.
func (s *Service) checkComplete(id uint64) error {
	list, err := control.Read(s.log, fsm.Backups)
	if err == nil && !slices.ContainsFunc(list, func(b cfs.Backup) bool { return b.ID == id && b.State == cfs.BackupComplete }) {
		return errBackupLost
	}
	return err
}

func (s *Service) removeBackup(ctx context.Context, id uint64) error {
	switch err := control.CommitAs(ctx, s.log, "remove backup", cfs.Op{Kind: cfs.OpDropBackup, Index: id}); {
	case cfs.KindOf(err) == cfs.NotFound:
		return cfs.Errorf("", cfs.NotFound, `no backup has the ID %d: see "cfs admin backup list"`, id)
	case err != nil:
		return err
	}
	s.cfg.Logger.Info("removed a backup", "id", id)
	return nil
}
