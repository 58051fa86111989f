package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxNamedClients limits the clients that one warning lists.
const maxNamedClients = 3

// VanishedPart is a client, gateway or management server that fell silent without a clean stop.
type VanishedPart struct {
	Kind  string    `json:"kind"`
	Name  string    `json:"name"`
	Since time.Time `json:"since"`
}

// Forget ends the warning about a vanished part. If there is none of that name, the error is of
// kind cfs.NotFound.
func (c *Client) Forget(ctx context.Context, name string) error {
	req := &wirepb.Monitor{Action: wirepb.Monitor_FORGET, Name: strings.ToValidUTF8(name, "?")}
	return explainOldServer(c.conn().CallLeader(ctx, wire.OpMonitor, req, &wirepb.MonitorReply{}))
}

// vanished returns the vanished parts, as the server that sent the state knows them.
func (v *survey) vanished() []VanishedPart {
	parts := []VanishedPart{}
	for _, server := range v.servers {
		if uint32(server.Node.ID) == v.Reply.NodeId {
			for _, p := range server.Reply.GetVanished() {
				parts = append(parts, VanishedPart{p.Kind, p.Name, time.Unix(0, p.VanishedNs).UTC()})
			}
		}
	}
	return parts
}

func (h *Health) checkVanished(parts []VanishedPart) {
	var clients []string
	for _, p := range parts {
		name := printable.Quote(p.Name)
		if p.Kind == wire.PartClient {
			clients = append(clients, name)
			continue
		}
		step := fmt.Sprintf(`Check its log and start it. If it is gone for good, run "cfs admin forget %s".`, name)
		h.report(healthcheck.ServiceVanished, "the %s at %s vanished %v ago", printable.Escape(p.Kind), name, units.FormatDuration(max(time.Since(p.Since), 0).Round(time.Second))).NextStep = step
	}
	if n := len(clients); n > 0 {
		if n > maxNamedClients {
			clients = append(clients[:maxNamedClients], "...")
		}
		h.report(healthcheck.ClientVanished, "%s vanished in the last hour: %s", units.Count(n, "client"), strings.Join(clients, ", "))
	}
}
