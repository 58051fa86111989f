package node

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestExpiredCertificateEndsItsConnections(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const lifetime = time.Minute
		c := startTLSCluster(t, 1, func(cfg *Config) { cfg.CertLifetime = lifetime })
		p := c.as(c.enrol(cfs.RoleClient), c.leader())
		p.cfg.Network = testNetwork
		conn, err := wire.Dial(t.Context(), p.addr, p.cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		start := time.Now()
		for err == nil && time.Since(start) < 2*lifetime {
			time.Sleep(time.Second)
			_, err = conn.Call(t.Context(), wire.OpStatus, &wirepb.Empty{}, nil, nil, nil)
		}
		if took := time.Since(start); (took - lifetime).Abs() > 4*time.Second {
			t.Errorf("the connection worked for %v, want %v: %v", took, lifetime, err)
		}
	})
}
