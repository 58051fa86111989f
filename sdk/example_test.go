package sdk_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"

	"github.com/claudefs/claudefs/sdk"
)

// dial connects to the cluster that CFS_SERVER names, which here has no TLS.
func dial(ctx context.Context) *sdk.Client {
	c, err := sdk.Dial(ctx, sdk.Config{Servers: []string{os.Getenv("CFS_SERVER")}, DisableTLS: true})
	if err != nil {
		log.Fatal(err)
	}
	return c
}

func Example() {
	ctx := context.Background()
	c, err := sdk.Dial(ctx, sdk.Config{Servers: []string{os.Getenv("CFS_SERVER")}, DisableTLS: true})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	if err := c.MkdirAll(ctx, "runs/7", 0o755); err != nil {
		log.Fatal(err)
	}
	if err := c.WriteFile(ctx, "runs/7/result", []byte("loss=0.12"), 0o644); err != nil {
		log.Fatal(err)
	}
	data, err := c.ReadFile(ctx, "runs/7/result")
	fmt.Println(string(data), err)

	_, err = c.Open(ctx, "runs/8/result")
	fmt.Println(err, errors.Is(err, fs.ErrNotExist))
	// Output:
	// loss=0.12 <nil>
	// open runs/8/result: no such file or directory true
}

// Writing to a temporary name and renaming it publishes a checkpoint atomically.
func ExampleClient_Create() {
	ctx := context.Background()
	c := dial(ctx)
	defer c.Close(ctx)

	f, err := c.Create(ctx, "checkpoint.tmp")
	if err != nil {
		log.Fatal(err)
	}
	for i, shard := range []string{"AAAA", "BBBB"} { // These calls could run in parallel.
		if _, err := f.WriteAt([]byte(shard), int64(4*i)); err != nil {
			log.Fatal(err)
		}
	}
	if err := f.Close(); err != nil { // The data is durable now.
		log.Fatal(err)
	}
	if err := c.Rename(ctx, "checkpoint.tmp", "checkpoint"); err != nil {
		log.Fatal(err)
	}
	data, err := c.ReadFile(ctx, "checkpoint")
	fmt.Println(string(data), err)
	// Output: AAAABBBB <nil>
}

// One call reads a training batch's records, wherever they are.
func ExampleClient_ReadRanges() {
	ctx := context.Background()
	c := dial(ctx)
	defer c.Close(ctx)
	if err := c.WriteFile(ctx, "records", []byte("AAAABBBBCCCC"), 0o644); err != nil {
		log.Fatal(err)
	}

	f, err := c.Open(ctx, "records")
	if err != nil {
		log.Fatal(err)
	}
	defer f.Close()
	batch := []sdk.Range{{File: f, Off: 8, Buf: make([]byte, 4)}, {File: f, Off: 0, Buf: make([]byte, 4)}}
	err = c.ReadRanges(ctx, batch)
	fmt.Println(string(batch[0].Buf), string(batch[1].Buf), err)
	// Output: CCCC AAAA <nil>
}

func ExampleClient_FS() {
	ctx := context.Background()
	c := dial(ctx)
	defer c.Close(ctx)
	for _, dir := range []string{"images/train", "images/test"} {
		if err := errors.Join(c.MkdirAll(ctx, dir, 0o755), c.WriteFile(ctx, dir+"/0.jpg", nil, 0o644)); err != nil {
			log.Fatal(err)
		}
	}

	fmt.Println(fs.Glob(c.FS(ctx), "images/*/*.jpg"))
	// Output: [images/test/0.jpg images/train/0.jpg] <nil>
}
