// Package purgelog remembers the directories whose last purge was refused, for the status.
//
// A timer runs most purges, and its log is rarely read. The refusals are in an extended attribute
// of the root directory, so they outlast a leader and need no feature level.
package purgelog

import (
	"bytes"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// xattr has the prefix that released front ends neither list nor copy.
	xattr = cfs.XattrFileBackup + ".purges"
	// maxRefusals bounds the stored refusals. The oldest go first.
	maxRefusals = 16
	// warnFor ends the warning about a directory that is not purged any more.
	warnFor = 35 * 24 * time.Hour
)

// Log is what a Recorder needs of the leader.
type Log interface {
	control.Log
	// Execute commits a session's command, after recalling the leases that conflict with it.
	Execute(ctx context.Context, c *cfs.Command) (*cfs.Reply, error)
}

// Recorder stores the outcomes of purges during one term. It is safe for concurrent use.
type Recorder struct {
	log            Log
	now            func() time.Time
	sessionTimeout time.Duration

	mu chanlock.Mutex // keeps concurrent reports from overwriting each other
}

// New returns a Recorder. sessionTimeout bounds the cleanup of its own sessions.
func New(log Log, now func() time.Time, sessionTimeout time.Duration) *Recorder {
	return &Recorder{log: log, now: now, sessionTimeout: sessionTimeout}
}

// Record stores a refusal, or removes that of a directory whose purge has finished.
func (r *Recorder) Record(ctx context.Context, report *wirepb.PurgeReport) error {
	if report == nil || max(len(report.Path), len(report.Text)) > use.MaxReportBytes {
		return cfs.Errorf("purge", cfs.BadRequest, "want a report whose path and text have at most %d bytes", use.MaxReportBytes)
	}
	refused := report.Stage == wirepb.PurgeReport_REFUSED
	if !refused && report.Stage != wirepb.PurgeReport_FINISHED {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all, err := r.read()
	if err != nil {
		return err
	}
	cluster, before := r.log.Map().Identity, len(all)
	all = slices.DeleteFunc(all, func(old *wirepb.PurgeRefusal) bool {
		return bytes.Equal(old.Path, report.Path) && bytes.Equal(old.Cluster, cluster[:])
	})
	if refused {
		all = append(all, &wirepb.PurgeRefusal{Path: report.Path, Reason: report.Text, TimeNs: r.now().UnixNano(), Cluster: cluster[:]})
	} else if len(all) == before {
		return nil
	}
	return r.write(ctx, all[max(0, len(all)-maxRefusals):])
}

// read returns the stored refusals. Root can set the attribute, so an invalid one counts as empty.
func (r *Recorder) read() ([]*wirepb.PurgeRefusal, error) {
	a, err := control.Read(r.log, func(v fsm.Reader) (*cfs.Answer, error) {
		return fsm.Read(v, &cfs.Query{Kind: cfs.QueryGetXattr, Ino: cfs.RootIno, Name: xattr})
	})
	var stored wirepb.PurgeRefusals
	if err != nil || proto.Unmarshal(a.Value, &stored) != nil {
		return nil, err
	}
	return stored.Refusals[max(0, len(stored.Refusals)-maxRefusals):], nil
}

func (r *Recorder) write(ctx context.Context, all []*wirepb.PurgeRefusal) error {
	value, err := proto.Marshal(&wirepb.PurgeRefusals{Refusals: all})
	if err != nil {
		return err
	}
	op := cfs.Op{Kind: cfs.OpSetXattr, Ino: cfs.RootIno, Name: xattr, Value: value}
	if len(all) == 0 { // This also works while the metadata disks are full.
		op = cfs.Op{Kind: cfs.OpRemoveXattr, Ino: cfs.RootIno, Name: xattr}
	}
	return control.InSession(ctx, r.log, use.PurgerName, r.sessionTimeout, func(id cfs.SessionID) error {
		reply, err := r.log.Execute(ctx, &cfs.Command{Session: id, Seq: 1, Ops: []cfs.Op{op}})
		if err == nil && reply.Kind != cfs.KindOK {
			err = cfs.E("record the purge", reply.Kind, nil)
		}
		return err
	})
}

// AddStatus adds this cluster's recent refusals to a status.
func (r *Recorder) AddStatus(status *wirepb.StatusReply) error {
	all, err := r.read()
	cluster := r.log.Map().Identity
	for _, refusal := range all {
		if bytes.Equal(refusal.Cluster, cluster[:]) && r.now().Sub(time.Unix(0, refusal.TimeNs)) < warnFor {
			status.RefusedPurges = append(status.RefusedPurges, refusal)
		}
	}
	return err
}
