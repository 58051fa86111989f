package fsm

import (
	"cmp"
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// The machine's bounds. They are part of the replicated behaviour: changing one
// needs a new feature level.
const (
	// MaxOutstanding bounds the replies that a session keeps: a sequence must be
	// less than this above the low-water mark.
	MaxOutstanding = 4096
	// MaxOps bounds the operations of a command.
	MaxOps = 256
	// MaxSessions bounds the open sessions.
	MaxSessions = 65536
	// MaxReplaced bounds the extent rows that a command replaces; above it is TooBig.
	MaxReplaced = 4 * cfs.MaxCommandExtents
	// MaxFeed bounds the rows of the delete feed, unless a Checkpoint allows more. The oldest go first.
	MaxFeed = 1 << 20
	// reapAtOnce is the number of extent rows, and of extended attributes, that a
	// deletion removes itself before it leaves the rest to OpReap.
	reapAtOnce = 64
)

// Machine applies commands, for one goroutine. It holds no state of its own: that is all
// in the KV.
type Machine struct {
	DropReplies    bool // a fault, for tests of the tests: retries are carried out again
	SkipLateChecks bool // another one: a replay may replace newer changes
	// OnProgress, if set, is called during Apply each time that Rows has grown by the given number.
	OnProgress func(rows int)

	t tx // of the last command, for its memory
}

// Bootstrap makes the root directory and the cluster's id in an empty state; it
// does nothing to a state that has them.
func Bootstrap(kv KV, clusterID string, stampNS int64) error {
	t := newTx(kv, 0)
	if _, ok := t.Get(schema.CounterKey(schema.ClusterID)); ok || t.Err() != nil {
		return t.Err()
	}
	t.set(schema.CounterKey(schema.ClusterID), []byte(clusterID))
	root := &schema.Inode{Parent: cfs.RootIno}
	root.Attr = cfs.Attr{Ino: cfs.RootIno, Mode: cfs.ModeDir | 0o755, Nlink: 2, Size: cfs.BlockSize,
		AtimeNS: stampNS, MtimeNS: stampNS, CtimeNS: stampNS, BtimeNS: stampNS}
	t.putInode(root)
	t.SetCounter(schema.NextIno, cfs.RootIno.Counter()+1)
	t.SetCounter(schema.NextSession, 1)
	t.SetCounter(schema.NextPG, 1)
	t.SetCounter(schema.FeedFirst, 1)
	t.SetCounter(schema.FeedNext, 1)
	t.SetCounter(schema.Inodes, 1)
	return t.Commit(kv)
}

// AppliedIndex is the log index of the last entry that the state contains.
func AppliedIndex(r Reader) (uint64, error) {
	t := inspect(r)
	return t.Counter(schema.Applied), t.Err()
}

// SetApplied records an entry that carries no command.
func SetApplied(kv KV, index uint64) error {
	return kv.Set(schema.CounterKey(schema.Applied), binary.LittleEndian.AppendUint64(nil, index))
}

// Apply carries out the command of the log entry at index, whose leader stamped
// it with stampNS, and records the index in the same batch. The reply says how
// the command went; an error means that the state or the KV is broken and that
// the replica must stop.
func (m *Machine) Apply(kv KV, index uint64, stampNS int64, cmd *cfs.Command) (*cfs.Reply, error) {
	t := m.t.begin(kv, index)
	t.sess, t.cred, t.OnProgress = cmd.Session, cmd.Cred, m.OnProgress
	t.Now = t.commandTime(stampNS)
	t.stamp, t.leaderNS = t.Now, stampNS
	base := func() {
		t.SetCounter(schema.Applied, index)
		t.setTime(t.stamp)
	}
	var sess *schema.Session
	if cmd.Session != 0 {
		var done *cfs.Reply
		if sess, done = t.admit(cmd); done != nil || t.Err() != nil {
			base()
			return t.finish(kv, done)
		}
		t.session, t.journal.client = sess, sess.Name
		if m.SkipLateChecks {
			t.since = 0
		}
		if sess.Grant != 0 {
			t.scope = &Scope{&t.view, cmp.Or(t.config().Grant(sess.Grant), &cfs.Grant{})}
		}
	}
	t.journal.begin()
	stamp, reply := t.stamp, &cfs.Reply{Index: index}
	reply.Kind, reply.Failed = t.run(cmd, reply)
	if reply.Kind != cfs.KindOK {
		t.Rollback() // nothing of a failed command remains
		t.forgetFeatures()
		t.stamp = stamp // cfs.OpResetTime changes it
		reply.Results = nil
	}
	if sess != nil && reply.Kind != cfs.Absent && !NeedsLockRecall(cmd, reply) {
		t.settle(cmd, sess, reply)
		if m.DropReplies {
			t.del(schema.ReplyKey(cmd.Session, cmd.Seq))
		}
	}
	base()
	return t.finish(kv, reply)
}

// Rows returns how often the commands so far have read or written a row. It measures their work
// independently of the machine's speed.
func (m *Machine) Rows() int { return m.t.Rows() }

// ChangedMap reports whether the last command raised the version of the map.
func (m *Machine) ChangedMap() bool { return m.t.MapChanges() > 0 }

// ChangedEntries calls fn for each directory entry that the last command wrote or removed. The name
// is valid only during the call.
func (m *Machine) ChangedEntries(fn func(dir cfs.Ino, name []byte, removed bool)) {
	for key, val := range m.t.Written {
		if key[0] == schema.PrefixDirent {
			fn(schema.InoAt(key, 1), key[9:], val == nil)
		}
	}
}

func (t *tx) finish(kv KV, r *cfs.Reply) (*cfs.Reply, error) {
	if t.Err() != nil {
		return nil, t.Err()
	}
	if invariants.Enabled {
		checkWrites(&t.command)
	}
	return r, t.Commit(kv)
}

// admit finds the command's session. It returns a reply for a command that must
// not be executed: a retry, or one of a session or sequence that has passed.
func (t *tx) admit(cmd *cfs.Command) (*schema.Session, *cfs.Reply) {
	refuse := func(k cfs.Kind) *cfs.Reply { return &cfs.Reply{Kind: k, Index: t.Index} }
	sess, ok := txn.Load(&t.View, schema.SessionKey(cmd.Session), schema.DecodeSession)
	switch {
	case t.Err() != nil:
		return nil, nil
	case !ok || sess.Retired:
		return nil, refuse(cfs.NoSession)
	case cmd.Seq < sess.LowWater || cmd.Seq == 0:
		return nil, refuse(cfs.Replayed)
	case cmd.Seq-sess.LowWaterAfter(cmd) >= MaxOutstanding:
		return nil, refuse(cfs.Overloaded)
	}
	if cmd.Seq <= sess.Highest {
		if r, ok := txn.Load(&t.View, schema.ReplyKey(cmd.Session, cmd.Seq), schema.DecodeReply); ok {
			return sess, r
		}
	}
	// The leader recalls more for a command that names its absence.
	r := t.absence(cmd.Session)
	if r.Absence != 0 && (!r.Admitted || cmd.Absence != r.Absence) {
		return nil, refuse(cfs.Absent)
	}
	t.since = r.Since
	return sess, nil
}

// settle records the reply and the session's new marks.
func (t *tx) settle(cmd *cfs.Command, sess *schema.Session, reply *cfs.Reply) {
	t.set(schema.ReplyKey(cmd.Session, cmd.Seq), t.Encode().Reply(reply))
	low := sess.LowWaterAfter(cmd)
	floor := max(sess.Floor, cmd.Floor)
	if low == sess.LowWater && floor == sess.Floor && cmd.Seq <= sess.Highest {
		return
	}
	// Not every sequence has a reply; deleting what is not there costs less than looking.
	for seq := sess.LowWater; seq < min(low, sess.LowWater+MaxOutstanding); seq++ {
		t.del(schema.ReplyKey(cmd.Session, seq))
	}
	raised := floor > sess.Floor
	sess.LowWater, sess.Floor, sess.Highest = low, floor, max(sess.Highest, cmd.Seq)
	t.set(schema.SessionKey(cmd.Session), t.Encode().Session(sess))
	if raised && !t.stripes.freeBelow(cmd.Session, floor) {
		t.set(schema.EndedKey(cmd.Session), []byte{schema.RecordVersion})
	}
}

// run executes the operations in order and stops at the first that fails.
func (t *tx) run(cmd *cfs.Command, reply *cfs.Reply) (cfs.Kind, uint16) {
	if len(cmd.Ops) > MaxOps {
		return cfs.TooBig, 0
	}
	reply.Results = make([]cfs.Result, len(cmd.Ops))
	now := t.Now
	for i := range cmd.Ops {
		// When the owner of what it changes has done it is the owner's to say, as with the times of a file that it owns.
		if _, fenced := Fenced(&cmd.Ops[i]); fenced && cmd.Ops[i].AtNS > 0 {
			t.Now = cmd.Ops[i].AtNS
		}
		op, k := &cmd.Ops[i], cfs.KindOK
		isAlias := op.Ino == cfs.CreatedIno && t.created != 0 && t.features().contained
		if t.scope != nil || t.since != 0 || isAlias {
			op = new(*op)
		}
		if isAlias {
			op.Ino = t.created
		}
		if t.scope != nil {
			k = t.scope.ConfineOp(op, t.sess)
		}
		if k == cfs.KindOK && t.since != 0 {
			k = lateCheck{t.absences}.check(op)
		}
		if k == cfs.KindOK {
			k = t.op(op, &reply.Results[i])
		}
		if k == cfs.KindOK && op.Kind == cfs.OpCreate {
			t.created = reply.Results[i].Attr.Ino
		}
		if k == cfs.KindOK {
			t.stripes.claimFor(op, &reply.Results[i])
			t.journal.recordOp(op, &reply.Results[i])
			t.outbox.endEntry()
		}
		if t.Now = now; k != cfs.KindOK {
			return k, uint16(i)
		}
	}
	for _, p := range t.stripes.copied {
		t.stripes.addProvenance(p)
	}
	t.journal.enforceLimits()
	t.outbox.appendRecord()
	return cfs.KindOK, 0
}

// handlers execute the operations, apart from those of package config.
var handlers = [256]func(t *tx, op *cfs.Op, res *cfs.Result) cfs.Kind{
	cfs.OpCreate:        (*tx).create,
	cfs.OpLink:          (*tx).link,
	cfs.OpUnlink:        (*tx).unlink,
	cfs.OpRmdir:         (*tx).rmdir,
	cfs.OpRename:        (*tx).rename,
	cfs.OpSetAttr:       (*tx).setAttr,
	cfs.OpSetXattr:      (*tx).setXattr,
	cfs.OpRemoveXattr:   (*tx).removeXattr,
	cfs.OpWrite:         (*tx).write,
	cfs.OpSwap:          (*tx).swap,
	cfs.OpRelease:       func(t *tx, op *cfs.Op, _ *cfs.Result) cfs.Kind { return t.release(op.Ino, t.sess) },
	cfs.OpReap:          func(t *tx, _ *cfs.Op, _ *cfs.Result) cfs.Kind { return t.reap() },
	cfs.OpOpenSession:   (*tx).openSession,
	cfs.OpExpireSession: func(t *tx, op *cfs.Op, _ *cfs.Result) cfs.Kind { return t.expireSession(op.Sess) },
	cfs.OpSurrender:     (*tx).surrender,
	cfs.OpSetConsumer:   func(t *tx, op *cfs.Op, _ *cfs.Result) cfs.Kind { return t.journal.setConsumer(op.Name, op.Index) },
	cfs.OpDropConsumer:  func(t *tx, op *cfs.Op, _ *cfs.Result) cfs.Kind { return t.journal.dropConsumer(op.Name) },
	cfs.OpLock:          func(t *tx, op *cfs.Op, res *cfs.Result) cfs.Kind { return t.locks.apply(op, res) },
	cfs.OpGrantInos:     (*tx).grantInos,
	cfs.OpAcquire:       (*tx).acquire,
	cfs.OpSetLevel:      (*tx).setLevel,

	cfs.OpSetVolume:      (*tx).setVolume,
	cfs.OpRemoveVolume:   (*tx).removeVolume,
	cfs.OpCreateSnapshot: (*tx).createSnapshot,
	cfs.OpDeleteSnapshot: (*tx).deleteSnapshot,
	cfs.OpSetSchedule:    (*tx).setSchedule,
	cfs.OpRelocate:       (*tx).relocate,
	cfs.OpSetBackup:      (*tx).setBackup,
	cfs.OpDropBackup:     (*tx).dropBackup,

	cfs.OpSetReplication: (*tx).setReplication,
	cfs.OpReplicate:      (*tx).replicate,
	cfs.OpMerge:          (*tx).applyMerge,
	cfs.OpStage:          (*tx).stageExtents,

	cfs.OpSuspendSession: (*tx).suspendSession,
	cfs.OpSetRangeHolder: (*tx).setRangeHolder,
	cfs.OpSetOwnerQuota:  (*tx).setOwnerQuota,
	cfs.OpCheckpoint:     (*tx).checkpoint,
	cfs.OpReplay:         (*tx).replayStep,
	cfs.OpAcquireFile:    (*tx).acquireFile,
	cfs.OpNoteUseGap:     (*tx).noteUseGap,
	cfs.OpMarkOverdue:    (*tx).markOverdue,
	cfs.OpResetTime:      (*tx).resetTime,
	cfs.OpMergePolicy:    func(t *tx, op *cfs.Op, _ *cfs.Result) cfs.Kind { return policyWriter{t}.update(op) },
	cfs.OpService: func(t *tx, op *cfs.Op, res *cfs.Result) cfs.Kind {
		return serviceTable{&t.command, t.session}.apply(op, res)
	},
}

func (t *tx) op(op *cfs.Op, res *cfs.Result) cfs.Kind {
	handler := handlers[op.Kind]
	if config.Handles(op.Kind) {
		handler = (*tx).configure
	}
	// An unknown operation halts the replica, because a newer one would execute it.
	if handler == nil {
		t.Fail(cfs.Errorf("apply", cfs.BadRequest, "operation %d at index %d requires a newer version; upgrade this server", op.Kind, t.Index))
		return cfs.BadRequest
	}
	if op.Kind.OfLeader() != (t.sess == 0) {
		return cfs.Permission
	}
	if t.features().readOnly && ops.OnReadOnlySite(op) == ops.Refuse {
		return cfs.ReadOnly
	}
	if k := t.checkWritable(op); k != cfs.KindOK {
		return k
	}
	if k := t.fenced(op); k != cfs.KindOK {
		return k
	}
	return handler(t, op, res)
}

func (t *tx) openSession(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if t.Counter(schema.Sessions) >= MaxSessions {
		return cfs.Overloaded
	}
	id := cfs.SessionID(t.Counter(schema.NextSession))
	t.SetCounter(schema.NextSession, uint64(id)+1)
	t.AddCounter(schema.Sessions, 1)
	open := ops.AsOpenSession(op)
	s := &schema.Session{Floor: 1, LowWater: 1, OpenedNS: t.Now, Name: open.Name[:min(len(open.Name), cfs.MaxName)]}
	if t.Level() >= cfs.LevelLayouts && cfs.ValidKey(open.Key) {
		s.Key, s.Grant = open.Key, open.Grant
	}
	t.set(schema.SessionKey(id), schema.EncodeSession(s))
	if open.CanReplay && t.features().replay {
		t.absences.put(id, Replay{})
	}
	res.Session = id
	return cfs.KindOK
}

// Session is an open session as queries see it.
type Session struct {
	ID    cfs.SessionID
	Name  string
	Key   string // see cfs.SessionInfo
	Grant cfs.GrantID
	// Service is the one that it has taken. It is Retired if another session has taken that since.
	Service string
	Retired bool
}

func describeSession(id cfs.SessionID, s *schema.Session) Session {
	return Session{ID: id, Name: s.Name, Key: s.Key, Grant: s.Grant, Service: s.Service, Retired: s.Retired}
}

// Sessions lists the open sessions by id.
func Sessions(r Reader) ([]Session, error) {
	var out []Session
	t := inspect(r)
	t.Scan([]byte{schema.PrefixSession}, []byte{schema.PrefixSession + 1}, func(k, v []byte) bool {
		s, ok := schema.DecodeSession(v)
		if !ok || len(k) != 9 {
			t.Corrupt(k)
			return false
		}
		out = append(out, describeSession(cfs.SessionID(binary.BigEndian.Uint64(k[1:])), s))
		return true
	})
	return out, t.Err()
}
