package admin

import (
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
)

func (h *Health) checkGateways(v *survey) {
	for _, g := range v.Reply.GetGateways() {
		if g.AtConnectionLimit {
			h.report(healthcheck.GatewayConnections, "the %s gateway at %s has reached its limit of connections",
				printable.Escape(g.Protocol), printable.Quote(g.Addr))
		}
	}
}
