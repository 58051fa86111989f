package node_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/node"
)

func ExampleNewMasterKeys() {
	// A real server reads both keys from its secret store.
	current, previous := make([]byte, 32), make([]byte, 32)
	rand.Read(current)
	rand.Read(previous)

	keys, err := node.NewMasterKeys(current, previous)
	if err != nil {
		log.Fatal(err)
	}
	cfg := node.Config{ClusterID: "lab", NodeID: 1, MasterKeys: keys}
	fmt.Println(len(cfg.MasterKeys.Keys()), "keys")

	_, err = node.NewMasterKeys([]byte("too short"))
	fmt.Println(errors.Is(err, cfs.Invalid))
	// Output:
	// 2 keys
	// true
}
