package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// KeyStatus describes encryption at rest.
type KeyStatus struct {
	Encrypted  bool      `json:"encrypted"`   // new stripes are encrypted
	CurrentKey cfs.KeyID `json:"current_key"` // 0 means plain text
	// MasterKey is the fingerprint of the master key that wraps the data keys.
	MasterKey string `json:"master_key"`
	// Rotating is set while files or snapshots have stripes under an older key or in plain text.
	// PendingBytes is their size.
	Rotating     bool         `json:"rotating"`
	PendingBytes uint64       `json:"pending_bytes"`
	Keys         []DataKey    `json:"keys"` // oldest first
	Servers      []ServerKeys `json:"servers"`
	// Blockers are the reasons why encryption is off, or why a new master key is not in use yet.
	Blockers []string `json:"blockers"`
	// Stalled says why a rotation makes no progress, if that is known.
	Stalled string `json:"stalled"`
}

// DataKey describes the stripes under one key. Key 0 stands for plain text.
type DataKey struct {
	ID       cfs.KeyID `json:"id"`
	Current  bool      `json:"current"`
	Created  time.Time `json:"created,omitzero"`
	Stripes  uint64    `json:"stripes"`
	Bytes    uint64    `json:"bytes"`     // without redundancy, in whole blocks
	RawBytes uint64    `json:"raw_bytes"` // with redundancy
	// BackupStripes are those of Stripes that only backups retain. A rotation does not rewrite
	// them. BackupBytes is estimated from their number.
	BackupStripes uint64 `json:"backup_stripes"`
	BackupBytes   uint64 `json:"backup_bytes"`
}

// ServerKeys describes the encryption of one server.
type ServerKeys struct {
	Node cfs.NodeID `json:"node"`
	// MasterKey is the fingerprint of its master key, or empty if it has none.
	MasterKey string `json:"master_key"`
	// Metadata is "encrypted", "plain text", "none" if it has no replica, or "unknown" if it does
	// not respond.
	Metadata string `json:"metadata"`
}

// KeyStatus returns the bytes under each key, and the state of each server.
func (c *Client) KeyStatus(ctx context.Context) (*KeyStatus, error) {
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, err
	}
	reply := &wirepb.KeysReply{}
	err = c.conn().CallLeader(ctx, wire.OpKeys, &wirepb.Keys{}, reply)
	if cfs.KindOf(err) == cfs.Unsupported {
		return nil, cfs.Errorf("", cfs.Unsupported, `the leader runs a version without encryption: upgrade every server first (see "cfs admin upgrade status")`)
	}
	if err != nil {
		return nil, err
	}
	return newKeyStatus(s, reply), nil
}

// newKeyStatus takes the figures from reply, which is one consistent view of the leader's state.
func newKeyStatus(s *conn.State, reply *wirepb.KeysReply) *KeyStatus {
	status := &KeyStatus{Keys: []DataKey{}, Servers: []ServerKeys{}, Blockers: append([]string{}, reply.Blockers...)}
	for i, k := range reply.Keys {
		key := DataKey{
			ID: cfs.KeyID(k.Id), Current: i == len(reply.Keys)-1, Stripes: k.Stripes, Bytes: k.Bytes, RawBytes: k.RawBytes,
			BackupStripes: k.BackupStripes, BackupBytes: k.BackupBytes,
		}
		if key.ID != 0 {
			key.Created = time.Unix(0, k.CreatedNs).UTC()
		}
		if key.Current {
			status.Encrypted, status.CurrentKey, status.MasterKey = key.ID != 0, key.ID, fingerprintText(k.MasterKey)
		} else {
			status.Rotating = status.Rotating || key.Stripes > key.BackupStripes || k.Writable
			status.PendingBytes += key.Bytes - key.BackupBytes
		}
		status.Keys = append(status.Keys, key)
	}
	for _, v := range reply.Servers {
		status.Servers = append(status.Servers, newServerKeys(s, v))
		if status.PendingBytes > 0 && v.Node == reply.Leader && v.Report.GetNoRestriper() {
			status.Stalled = fmt.Sprintf("the leader, node %d, runs with --restripe-rate 0", v.Node)
		}
	}
	isDown := func(d cfs.Device) bool { return d.State == cfs.StateDown }
	switch {
	case status.PendingBytes == 0 || status.Stalled != "":
	case slices.ContainsFunc(s.Map.Devices, isDown):
		status.Stalled = "stripes are not rewritten while a device is down"
	case s.Map.Settings.ReclaimHeld:
		status.Stalled = `stripes are not rewritten after a recovery until you run "cfs admin fsck"`
	case rotationLacksSpace(s):
		status.Stalled = rewritesPaused
	}
	return status
}

func newServerKeys(s *conn.State, v *wirepb.ServerKeys) ServerKeys {
	server := ServerKeys{Node: cfs.NodeID(v.Node), MasterKey: fingerprintText(v.Report.GetMasterKey()), Metadata: "encrypted"}
	switch n, err := s.Node(server.Node); {
	case v.Report == nil:
		server.Metadata = "unknown"
	case err == nil && !n.Voter && !n.Learner:
		server.Metadata = "none"
	case v.Report.PlainReplica || server.MasterKey == "":
		server.Metadata = "plain text"
	}
	return server
}

func fingerprintText(b []byte) string {
	if f := masterkey.FingerprintOf(b); !f.IsZero() {
		return f.String()
	}
	return ""
}

// RotateKey makes a new data key the current one, which turns encryption on if it is off. The
// leader rewrites older stripes in the background. With opt.Wait, RotateKey returns when only
// backups still have data under older keys.
func (c *Client) RotateKey(ctx context.Context, opt Options) (*KeyStatus, error) {
	status, err := c.settledKeyStatus(ctx)
	if err != nil {
		return nil, err
	}
	req := &wirepb.Keys{Action: wirepb.Keys_ROTATE, Replaces: uint32(status.CurrentKey)}
	if err := c.conn().CallLeader(ctx, wire.OpKeys, req, &wirepb.KeysReply{}); err != nil {
		return nil, err
	}
	return c.waitKeys(ctx, opt)
}

// WaitForRotation waits like RotateKey for a rotation that is in progress. It fails if encryption
// is off, so a nil error means that all files and snapshots are encrypted.
func (c *Client) WaitForRotation(ctx context.Context, progress func(Progress)) (*KeyStatus, error) {
	s, err := c.settledKeyStatus(ctx)
	if err != nil {
		return nil, err
	}
	if !s.Encrypted {
		return nil, cfs.Errorf("", cfs.Busy, "encryption is off: %s", cmp.Or(strings.Join(s.Blockers, "; "), "the leader has not turned it on yet"))
	}
	return c.waitKeys(ctx, Options{Wait: true, Progress: progress})
}

// settledKeyStatus gives servers that have just restarted with a master key time to report it.
func (c *Client) settledKeyStatus(ctx context.Context) (*KeyStatus, error) {
	starting := func(s ServerKeys) bool {
		return s.Metadata == "unknown" || s.Metadata == "plain text" && s.MasterKey != ""
	}
	cfg := c.conn().Config()
	for deadline := time.Now().Add(cfg.Timeout); ; {
		s, err := c.KeyStatus(ctx)
		if err != nil || s.Encrypted || time.Now().After(deadline) || len(s.Blockers) > 0 && !slices.ContainsFunc(s.Servers, starting) {
			return s, err
		}
		if err := conn.Sleep(ctx, cfg.PollInterval); err != nil {
			return nil, err
		}
	}
}

func (c *Client) waitKeys(ctx context.Context, opt Options) (*KeyStatus, error) {
	var total uint64
	for outage := c.conn().NewOutage(); ; {
		s, err := c.KeyStatus(ctx)
		if err == nil {
			if !opt.Wait || !s.Rotating {
				return s, nil
			}
			total = max(total, s.PendingBytes)
			p := Progress{Text: fmt.Sprint("rewriting stripes with key ", s.CurrentKey), Done: total - s.PendingBytes, Total: total}
			if s.Stalled != "" {
				p.Text = "waiting: " + s.Stalled
			}
			opt.report(p)
		}
		if err := outage.Pause(ctx, err); err != nil {
			return nil, err
		}
	}
}
