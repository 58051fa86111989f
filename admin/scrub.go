package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// ScrubResult is the result of [Client.Scrub].
type ScrubResult struct {
	Devices    []Device `json:"devices"` // each has a Report, whose counters show the damage
	NotStarted []Node   `json:"silent"`  // servers that did not start a scrub; Error says why
}

// Scrub makes the servers verify the checksums of all shards and repair damaged ones. It covers one
// device, or all devices if id is 0. Without Wait, the result shows the findings so far.
//
// Scrub fails only if no server starts. Check the result for other servers and for damage.
func (c *Client) Scrub(ctx context.Context, id cfs.DeviceID, opt Options) (*ScrubResult, error) {
	s, nodes, err := c.scrubTargets(ctx, id)
	if err != nil {
		return nil, err
	}
	servers := c.conn().Inspect(ctx, nodes...)
	before := scrubReports(servers, id)
	errs := make([]error, len(nodes))
	conn.EachServer(len(nodes), func(i int) {
		// Without a report from before the scrub, a wait could not recognize its end.
		if errs[i] = servers[i].Err; errs[i] == nil || !opt.Wait {
			errs[i] = c.startScrub(ctx, nodes[i], id)
		}
	})
	result := &ScrubResult{Devices: []Device{}, NotStarted: []Node{}}
	var started []cfs.Node
	for i, n := range nodes {
		if errs[i] == nil {
			started = append(started, n)
		} else {
			result.NotStarted = append(result.NotStarted, Node{ID: n.ID, Addr: n.Addr, State: n.State.String(), Error: printable.Error(errs[i])})
		}
	}
	switch {
	case len(started) == 0:
		return nil, errs[0]
	case !opt.Wait:
		servers = c.conn().Inspect(ctx, started...)
	case id != 0 && before[id] == nil:
		return nil, cfs.Errorf("", cfs.NotFound, "node %d has not reported device %v yet; try again", id.Node(), id)
	default:
		if servers, err = c.waitScrub(ctx, started, id, before, opt); err != nil {
			return nil, err
		}
	}
	for _, d := range newDevices(s, servers) {
		if d.Report != nil && (id == 0 || d.ID == id.String()) {
			result.Devices = append(result.Devices, d)
		}
	}
	return result, nil
}

// scrubTargets returns the cluster's state and the servers to ask, at least one.
func (c *Client) scrubTargets(ctx context.Context, id cfs.DeviceID) (*conn.State, []cfs.Node, error) {
	if id != 0 {
		s, n, err := c.locateDevice(ctx, id)
		return s, []cfs.Node{n}, err
	}
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, nil, err
	}
	if len(s.Map.Nodes) == 0 {
		return nil, nil, cfs.Errorf("", cfs.Unavailable, "cluster %s is still forming and has no devices", s.Reply.ClusterId)
	}
	return s, s.Map.Nodes, nil
}

// scrubReports returns the report of one device, or of all devices if id is 0.
func scrubReports(servers []conn.Inspection, id cfs.DeviceID) map[cfs.DeviceID]*DeviceReport {
	reports := deviceReports(servers)
	maps.DeleteFunc(reports, func(d cfs.DeviceID, _ *DeviceReport) bool { return id != 0 && d != id })
	return reports
}

// startScrub requests a pass. A server that is already scrubbing starts it afterwards.
func (c *Client) startScrub(ctx context.Context, n cfs.Node, id cfs.DeviceID) error {
	_, err := c.conn().AdminNode(ctx, n, wire.VerbScrub, &wirepb.Admin{Device: uint32(id)})
	return err
}

// waitScrub polls until each device in before has completed a pass that began after the request,
// and returns the servers' last reports.
func (c *Client) waitScrub(ctx context.Context, nodes []cfs.Node, id cfs.DeviceID, before map[cfs.DeviceID]*DeviceReport, opt Options) ([]conn.Inspection, error) {
	for outage := c.conn().NewOutage(); ; {
		servers := c.conn().Inspect(ctx, nodes...)
		now := scrubReports(servers, id)
		var p Progress
		left := 0
		for device, r := range now {
			b := before[device]
			if b == nil {
				continue // It was added after the request.
			}
			passed := r.LastScrubNS > b.LastScrubNS
			if passed && b.Scrubbing {
				// That pass began before the request. The requested pass may have ended too since
				// the last poll, which would look the same, so request another.
				n := cfs.Node{ID: device.Node(), Addr: c.conn().NodeAddr(device.Node())}
				if err := c.startScrub(ctx, n, device); err != nil {
					return nil, err
				}
				before[device], passed = &DeviceReport{LastScrubNS: r.LastScrubNS}, false
			}
			if p.Total += r.Live; r.Failed || passed {
				p.Done += r.Live
			} else {
				p.Done, left = p.Done+min(r.Scrubbed, r.Live), left+1
			}
		}
		var err error
		switch i := slices.IndexFunc(servers, func(v conn.Inspection) bool { return v.Err != nil }); {
		case i >= 0:
			err = servers[i].Err
		case id != 0 && now[id] == nil:
			return nil, cfs.Errorf("", cfs.NotFound, "node %d no longer serves device %v", id.Node(), id)
		case left == 0:
			return servers, nil
		}
		p.Text = "scrubbing " + units.Count(left, "device")
		opt.report(p)
		if err := outage.Pause(ctx, err); err != nil {
			return nil, err
		}
	}
}
