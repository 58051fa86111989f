package vfs_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/vfs"
)

// A stateless gateway writes a file for one user and refuses to read it for another.
func Example() {
	cluster := testcluster.MustStart()
	defer cluster.MustClose()

	ctx := context.Background()
	c, err := client.New(ctx, client.Config{Servers: cluster.Addrs})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
	fs, err := vfs.New(ctx, c, vfs.Export{Sync: true, Squash: vfs.SquashNone})
	if err != nil {
		log.Fatal(err)
	}
	defer fs.Close(ctx)

	root, user := cfs.Cred{}, cfs.Cred{UID: 1000, GID: 1000}
	r, err := fs.Mknod(ctx, root, fs.Root(), "private", cfs.ModeRegular|0o600, 0)
	if err != nil {
		log.Fatal(err)
	}
	defer fs.Unlink(ctx, root, fs.Root(), "private")
	_, written, err := fs.WriteAt(ctx, root, r.Attr.Ino, []byte("hello"), 0)
	if err != nil {
		log.Fatal(err)
	}
	committed, err := fs.Commit(ctx, r.Attr.Ino)
	fmt.Println("durable:", err == nil && committed == written)

	_, err = fs.ReadAt(ctx, user, r.Attr.Ino, make([]byte, 5), 0)
	fmt.Println(err)
	// Output:
	// durable: true
	// read: permission denied
}
