// Command embed runs an encrypted server, and changes its master key. It is built as a module of
// its own, so it cannot import internal packages.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func startAndStop(keys *node.MasterKeys) error {
	n, err := node.Start(context.Background(), node.Config{
		ClusterID: "embed", NodeID: 1, Listen: "127.0.0.1:0", DataDir: "data", MasterKeys: keys,
		UseDefaults: true, DeviceFileBytes: 256 << 20, MetricsHTTP: "off",
	})
	if err != nil {
		return err
	}
	return n.Close()
}

func main() {
	first, second := make([]byte, 32), make([]byte, 32)
	rand.Read(first)
	rand.Read(second)
	fmt.Println("first key:", startAndStop(must(node.NewMasterKeys(first))))
	fmt.Println("wrong key denied:", errors.Is(startAndStop(must(node.NewMasterKeys(second))), cfs.Denied))
	both := must(node.NewMasterKeys(second, first))
	fmt.Println("both keys:", startAndStop(both))
	fmt.Println("rekeyed:", must(raftmeta.StateKey("data/raft")) == both.Current().Fingerprint())
}

// The other options with internal types must compile too.
var _ = func(ctx context.Context, keys *node.MasterKeys) []any {
	file := must(raftmeta.OpenBackup("backup"))
	return []any{
		raftmeta.RestoreOptions{File: file, Key: must(file.FindKey(ctx, keys, ""))},
		raftmeta.Config{MasterKeys: keys},
		node.RestoreConfig{MasterKeys: keys},
		wire.ServerConfig{Trace: wire.NewTraceRecorder(1, 16)},
		client.Config{Traces: wire.NewTraceRecorder(0, 16)},
	}
}
