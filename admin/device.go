package admin

import (
	"context"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// followHint ends the message of a change that the caller did not wait for.
const followHint = `Follow it with "cfs admin job list".`

// DeviceChange is the result of a change to a device or its job.
type DeviceChange struct {
	Device string `json:"device"`          // the device that was added, removed or changed
	Added  string `json:"added,omitempty"` // its replacement
	Text   string `json:"text"`
	Ended  bool   `json:"ended"` // the call waited until the work was complete
}

// ParseDeviceID parses a device ID of the form NODE/SLOT.
func ParseDeviceID(text string) (cfs.DeviceID, error) {
	left, right, _ := strings.Cut(strings.TrimSpace(text), "/")
	node, nodeErr := strconv.ParseUint(left, 10, 16)
	slot, slotErr := strconv.ParseUint(right, 10, 16)
	if nodeErr != nil || slotErr != nil || node == 0 {
		return 0, cfs.Errorf("", cfs.Usage, "invalid device %q: want NODE/SLOT, such as 2/1", text)
	}
	return cfs.MakeDeviceID(cfs.NodeID(node), uint16(slot)), nil
}

// locateDevice returns the cluster's state and the server of a device, which must exist.
func (c *Client) locateDevice(ctx context.Context, id cfs.DeviceID) (*conn.State, cfs.Node, error) {
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, cfs.Node{}, err
	}
	if s.Device(id) == nil {
		return nil, cfs.Node{}, cfs.Errorf("", cfs.NotFound, "cluster %s has no device %v", s.Reply.ClusterId, id)
	}
	n, err := s.Node(id.Node())
	return s, n, err
}

func checkDevicePath(name string) error {
	if !path.IsAbs(name) || !utf8.ValidString(name) {
		return cfs.Errorf("", cfs.Usage, "invalid path %q: want an absolute path on the server, in valid UTF-8", name)
	}
	return nil
}

func deviceUp(s *conn.State, id cfs.DeviceID) bool {
	d := s.Device(id)
	return d != nil && d.State == cfs.StateUp
}

// AddDevice makes a server format and use the device at an absolute path on that server. With
// Force, it also formats a device that holds other data. Wait covers the rebalancing that follows.
func (c *Client) AddDevice(ctx context.Context, node cfs.NodeID, path string, opt Options) (*DeviceChange, error) {
	if err := checkDevicePath(path); err != nil {
		return nil, err
	}
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, err
	}
	n, err := s.Node(node)
	if err != nil {
		return nil, err
	}
	id, added, err := c.attach(ctx, n, path, opt.Force)
	if err != nil {
		return nil, err
	}
	change := &DeviceChange{Device: id.String(), Ended: opt.Wait}
	if !opt.Wait {
		change.Text = added + ". If other devices are fuller, data is rebalanced onto it. " + followHint
		return change, nil
	}
	start := time.Now()
	change.Text = added + ". No rebalancing is needed."
	err = c.waitJob(ctx, id, opt, func(s *conn.State) (*cfs.Job, bool) {
		if !deviceUp(s, id) {
			return nil, false
		}
		if s.Job(id) != nil {
			change.Text = added + ". Rebalancing is complete."
		}
		return s.Job(id), time.Since(start) > c.conn().Config().JobStartTimeout
	})
	if err != nil {
		return nil, cfs.Errorf("", cfs.KindOf(err), "%s, but the wait for rebalancing failed: %w", added, err)
	}
	return change, nil
}

// attach makes a server use a device. It returns the new ID, and a clause that reports it.
func (c *Client) attach(ctx context.Context, n cfs.Node, path string, force bool) (cfs.DeviceID, string, error) {
	reply, err := c.conn().AdminNode(ctx, n, wire.VerbDeviceAdd, &wirepb.Admin{Path: path, Force: force})
	if err != nil {
		return 0, "", err
	}
	id := cfs.DeviceID(reply.Device)
	if id.Node() != n.ID {
		return 0, "", cfs.Errorf("", cfs.BadRequest, "node %d returned device ID %v, which belongs to another node", n.ID, id)
	}
	return id, fmt.Sprintf("%s is now device %v", printable.Quote(path), id), nil
}

// RemoveDevice moves a device's shards to other devices, or rebuilds them there if the device is
// down. With Force, it proceeds even if the remaining devices cannot provide the minimum
// redundancy. Wait returns when the device holds no data.
func (c *Client) RemoveDevice(ctx context.Context, id cfs.DeviceID, opt Options) (*DeviceChange, error) {
	s, _, err := c.locateDevice(ctx, id)
	if err != nil {
		return nil, err
	}
	text, err := c.removeDevice(ctx, s, id, opt)
	if err != nil {
		return nil, err
	}
	return &DeviceChange{Device: id.String(), Ended: opt.Wait, Text: text}, nil
}

// removeDevice removes a device of the state before, and returns a message.
func (c *Client) removeDevice(ctx context.Context, before *conn.State, id cfs.DeviceID, opt Options) (string, error) {
	text, err := c.execute(ctx, wire.VerbDeviceRemove, &wirepb.Admin{Device: uint32(id), Force: opt.Force})
	if err != nil {
		return "", err
	}
	if !opt.Wait {
		return fmt.Sprintf("Device %v is being removed (%s). %s", id, text, followHint), nil
	}
	old := before.Job(id)
	err = c.waitJob(ctx, id, opt, func(s *conn.State) (*cfs.Job, bool) {
		j, d := s.Job(id), s.Device(id)
		if j != nil && (j.Kind == cfs.JobRebalance || old != nil && jobEnded(old) && *j == *old) {
			j = nil // It predates the removal.
		}
		return j, d == nil || d.State == cfs.StateOut && !s.HoldsData(id)
	})
	return fmt.Sprintf("Device %v holds no data and is safe to remove.", id), err
}

// ReplaceDevice adds the device at path to the server of old, waits until it is up, and then
// removes old. Force applies only to the addition, and Wait to the removal.
func (c *Client) ReplaceDevice(ctx context.Context, old cfs.DeviceID, path string, opt Options) (*DeviceChange, error) {
	if err := checkDevicePath(path); err != nil {
		return nil, err
	}
	_, n, err := c.locateDevice(ctx, old)
	if err != nil {
		return nil, err
	}
	id, added, err := c.attach(ctx, n, path, opt.Force)
	if err != nil {
		return nil, err
	}
	s, err := c.waitDeviceUp(ctx, id)
	if err != nil {
		return nil, cfs.Errorf("", cfs.KindOf(err),
			`%s, but it is not up yet, so %v was not removed; check "cfs admin devices", then remove it`, added, old)
	}
	opt.Force = false
	text, err := c.removeDevice(ctx, s, old, opt)
	if err != nil {
		return nil, cfs.Errorf("", cfs.KindOf(err), "%s, but the removal of %v did not complete: %w", added, old, err)
	}
	return &DeviceChange{Device: old.String(), Added: id.String(), Ended: opt.Wait, Text: added + ". " + text}, nil
}

// waitDeviceUp waits for at most one request timeout until the map shows a device as up.
func (c *Client) waitDeviceUp(ctx context.Context, id cfs.DeviceID) (*conn.State, error) {
	cfg := c.conn().Config()
	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	for {
		if s, err := c.conn().State(ctx); err == nil && deviceUp(s, id) {
			return s, nil
		}
		if err := conn.Sleep(ctx, min(cfg.PollInterval, conn.RetryPause)); err != nil {
			return nil, err
		}
	}
}

// StoppedReclaim returns how many bytes of unreferenced shards a device's stopped reclaim would
// delete. It fails with cfs.Invalid if reclaim has not stopped on the device.
func (c *Client) StoppedReclaim(ctx context.Context, id cfs.DeviceID) (uint64, error) {
	_, bytes, err := c.stoppedReclaim(ctx, id)
	return bytes, err
}

func (c *Client) stoppedReclaim(ctx context.Context, id cfs.DeviceID) (cfs.Node, uint64, error) {
	_, n, err := c.locateDevice(ctx, id)
	if err != nil {
		return n, 0, err
	}
	servers := c.conn().Inspect(ctx, n)
	if err := servers[0].Err; err != nil {
		return n, 0, err
	}
	if r := deviceReports(servers)[id]; r != nil && r.ReclaimStopped > 0 {
		return n, r.ReclaimStopped, nil
	}
	return n, 0, cfs.Errorf("", cfs.Invalid, "reclaim has not stopped on device %v", id)
}

// ResumeReclaim lets a stopped reclaim delete a device's unreferenced shards permanently.
//
// Reclaim stops if a large part of a device is missing from the stripe table without matching
// deletes. That usually means that the servers run on an old copy of their data directories, and
// that the shards are still needed. Rule this out first.
func (c *Client) ResumeReclaim(ctx context.Context, id cfs.DeviceID) (*DeviceChange, error) {
	n, _, err := c.stoppedReclaim(ctx, id)
	if err == nil {
		_, err = c.conn().AdminNode(ctx, n, wire.VerbReconcile, &wirepb.Admin{Device: uint32(id), Force: true})
	}
	if err != nil {
		return nil, err
	}
	return &DeviceChange{Device: id.String(), Ended: true, Text: fmt.Sprintf("Reclaim on device %v has finished.", id)}, nil
}
