package node

import (
	"github.com/claudefs/claudefs/node/internal/bench"
	"github.com/claudefs/claudefs/wire"
)

func (n *Node) newBenchServer(dial wire.DialConfig) *bench.Server {
	return &bench.Server{DataDir: n.cfg.DataDir, Map: n.raft.Map, Dial: dial, Drives: func() (drives []bench.Drive) {
		for _, c := range n.devices.admitted() {
			drives = append(drives, bench.Drive{Path: c.path, Log: c.log})
		}
		return drives
	}}
}
