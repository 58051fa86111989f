package events

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// verbNames has the verbs that change the cluster.
var verbNames = map[wire.Verb]string{
	wire.VerbDeviceAdd: "device add", wire.VerbDeviceRemove: "device remove", wire.VerbScrub: "scrub", wire.VerbReconcile: "device reclaim",
	wire.VerbJobPause: "job pause", wire.VerbJobResume: "job resume", wire.VerbJobCancel: "job cancel", wire.VerbJobRate: "job rate",
	wire.VerbJobRebalance: "job rebalance", wire.VerbNodeDrain: "node drain", wire.VerbNodeRemove: "node remove",
	wire.VerbVoterAdd: "voter add", wire.VerbVoterRemove: "voter remove", wire.VerbVoterReplace: "voter replace",
	wire.VerbTokenCreate: "token create", wire.VerbTokenRemove: "token remove", wire.VerbRevoke: "revoke",
	wire.VerbSessionExpire: "session expire", wire.VerbConsumerAdd: "journal add", wire.VerbConsumerRemove: "journal remove",
	wire.VerbUpgradeFinish: "upgrade finish", wire.VerbRedundancySet: "redundancy set", wire.VerbSharedWritesSet: "shared-writes set",
	wire.VerbReclaimRelease: "fsck", wire.VerbSlotAssign: "fsck", wire.VerbNodeMaintenance: "node maintenance",
	wire.VerbGrantCreate: "grant create", wire.VerbGrantSet: "grant set", wire.VerbGrantRemove: "grant remove",
	wire.VerbClientLimitSet: "client limit", wire.VerbHealthMute: "health mute", wire.VerbHealthUnmute: "health unmute",
	wire.VerbClockReset: "clock reset",
}

// maxParts is the number of events that the largest grant needs.
const maxParts = 2*cfs.MaxGrantVolumes + 2

// explainedError is an error with a description that is known to hold no secret.
type explainedError interface {
	error
	EventText() string
}

// Command returns the event for a request that has been served, or nil if the request changes
// nothing. It copies only fields that hold no secret, and only the kind of an unexplained
// error, whose text may repeat a mistyped argument. lookup returns the inode of a name, or 0.
func Command(r *wire.Request, reply proto.Message, err error, lookup func(cfs.Ino, string) cfs.Ino) *wirepb.Event {
	e := &wirepb.Event{Kind: wire.EventCommand, Text: describe(r, reply, err), Caller: caller(r.Peer)}
	if m := new(wirepb.Command); r.Op == wire.OpVolumes && r.Decode(m) == nil {
		if c, bad := wire.CommandFromPB(m); bad == nil && len(c.Ops) == 1 {
			op := &c.Ops[0]
			if e.Text, e.Dir = describeVolumeOp(op), uint64(op.Ino); op.Ino == 0 && err == nil {
				e.Dir = uint64(lookup(op.Dir, op.Name))
			}
		}
	}
	if m := new(wirepb.Use); r.Op == wire.OpUse && r.Decode(m) == nil && m.Action == wirepb.Use_REPORT {
		return purgeEvent(m, e.Caller, err)
	}
	result, _ := reply.(*wirepb.Reply)
	executed, _ := reply.(*wirepb.AdminReply)
	var explained explainedError
	switch kind := cmp.Or(cfs.KindOf(err), cfs.Kind(result.GetKind())); {
	case e.Text == "" || kind == cfs.NotLeader:
		return nil
	case kind == cfs.Timeout || kind == cfs.Canceled || kind == cfs.Unavailable:
		e.Text += ": outcome unknown (" + kind.Error() + ")"
	case errors.As(err, &explained):
		e.Text += ": failed (" + explained.EventText() + ")"
	case kind != cfs.KindOK:
		e.Text += ": failed (" + kind.Error() + ")"
	case executed.GetText() != "":
		e.Text += ": " + executed.Text
	}
	return e
}

func caller(p *wire.Peer) string {
	text := p.Name + " at " + p.Addr
	if strings.HasPrefix(p.Addr, "unix:") {
		text = p.Name + " on the local socket"
	}
	if p.Key != "" {
		text += ", key " + p.Key
	}
	return text
}

func describe(r *wire.Request, reply proto.Message, err error) string {
	switch r.Op {
	case wire.OpAdmin:
		if m := new(wirepb.Admin); r.Decode(m) == nil {
			return describeVerb(m)
		}
	case wire.OpKeys:
		if m := new(wirepb.Keys); r.Decode(m) == nil && m.Action == wirepb.Keys_ROTATE {
			return "key rotate"
		}
	case wire.OpAccessKeys:
		if m := new(wirepb.AccessKeys); r.Decode(m) == nil && m.Action >= wirepb.AccessKeys_ADD {
			text := "s3key " + strings.ToLower(m.Action.String())
			if err == nil {
				text += " " + m.Key.GetId()
			}
			if m.Action == wirepb.AccessKeys_ADD {
				text += fmt.Sprintf(" for user %d, group %d", m.Key.GetUid(), m.Key.GetGid())
			}
			return text
		}
	case wire.OpReplication:
		if m := new(wirepb.Replication); r.Decode(m) == nil && m.Action >= wirepb.Replication_PAIR {
			return "replication " + strings.ToLower(m.Action.String()) + forced(m.Force)
		}
	case wire.OpBackup:
		result, _ := reply.(*wirepb.BackupReply)
		switch m := new(wirepb.Backup); {
		case r.Decode(m) != nil || err == nil && !result.GetDone():
		case m.Action == wirepb.Backup_COMPLETE:
			return fmt.Sprint("backup ", m.Id)
		case m.Action == wirepb.Backup_REMOVE:
			return fmt.Sprint("backup remove ", m.Id)
		}
	case wire.OpMonitor:
		if m := new(wirepb.Monitor); r.Decode(m) == nil && m.Action == wirepb.Monitor_FORGET && err == nil {
			return "forget " + m.Name
		}
	}
	return ""
}

func describeVerb(m *wirepb.Admin) string {
	text := verbNames[wire.Verb(m.Verb)]
	switch {
	case text == "" || wire.Verb(m.Verb) == wire.VerbReconcile && !m.Force:
		return ""
	case m.Node != 0:
		text += fmt.Sprint(" ", m.Node)
	case m.Device != 0:
		text += " " + cfs.DeviceID(m.Device).String()
	case m.Grant != nil && wire.Verb(m.Verb) != wire.VerbTokenCreate:
		text += fmt.Sprintf(" %s", m.Grant.Name) + describeGrant(m)
	case m.Path != "":
		text += " " + m.Path
	}
	return text + forced(m.Force)
}

// describeGrant returns the access that a request gives a grant.
func describeGrant(m *wirepb.Admin) (text string) {
	if m.Privileged != nil {
		text = fmt.Sprint(", privileged=", *m.Privileged)
	}
	if l := m.Grant.Limit; l != nil {
		text += fmt.Sprintf(", limits %d ops/s and %d bytes/s", l.Ops, l.Bytes)
	}
	for _, v := range m.Grant.Volumes {
		mode := "ro"
		if cfs.GrantMode(v.Mode) == cfs.GrantReadWrite {
			mode = "rw"
		}
		text += fmt.Sprintf(", %s %q", mode, v.Path)
	}
	return text
}

// Split returns a command's event in parts that a history keeps whole, up to maxParts of them.
func Split(e *wirepb.Event) (parts []*wirepb.Event) {
	const continued = "(continued) "
	text := e.Text
	for len(text) > maxText && len(parts) < maxParts-1 {
		// A cut between two items keeps each path in one piece.
		cut := strings.LastIndex(text[:maxText], ", ") + 1
		if cut <= len(continued) {
			cut = len(strings.ToValidUTF8(text[:maxText], ""))
		}
		parts = append(parts, &wirepb.Event{Kind: e.Kind, Text: text[:cut], Caller: e.Caller})
		text = continued + strings.TrimPrefix(text[cut:], " ")
	}
	e.Text = text
	return append(parts, e)
}

func forced(force bool) string {
	if force {
		return " (forced)"
	}
	return ""
}

func describeVolumeOp(op *cfs.Op) string {
	switch op.Kind {
	case cfs.OpSetVolume:
		v := ops.AsSetVolume(op)
		text := "volume set"
		if v.Create {
			text = "volume create"
		}
		if v.Flags&cfs.VolumeScratch != 0 {
			text += ", scratch"
		}
		if v.Quota.Bytes > 0 {
			text += ", quota " + units.Format(v.Quota.Bytes)
		}
		if v.Quota.Inodes > 0 {
			text += ", quota " + units.Count(v.Quota.Inodes, "inode")
		}
		return text
	case cfs.OpSetOwnerQuota:
		q := ops.AsSetOwnerQuota(op)
		if q.OwnerID == uint64(cfs.DefaultOwner) {
			return fmt.Sprintf("default %v quota set", q.OwnerKind)
		}
		return fmt.Sprintf("quota set for %v %d", q.OwnerKind, q.OwnerID)
	case cfs.OpRemoveVolume:
		return "volume remove"
	case cfs.OpCreateSnapshot:
		return "snapshot create " + op.Name
	case cfs.OpDeleteSnapshot:
		return "snapshot delete " + op.Name
	case cfs.OpSetSchedule:
		if ops.AsSetSchedule(op).Every == 0 {
			return "snapshot schedule remove " + op.Name
		}
		return "snapshot schedule set " + op.Name
	}
	return ""
}
