package fsck_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/admin/internal/testnode"
)

func ExampleRun() {
	cluster := testnode.Start() // A cluster inside this process; see admin.Dial for a real one.
	defer cluster.Stop()
	cluster.Mkdir("home")

	report, err := fsck.Run(context.Background(), cluster.Admin, fsck.Options{})
	if err != nil {
		log.Fatal(err)
	}
	for _, f := range report.Faults {
		fmt.Println(f.Kind.Description(), f.Count)
	}
	fmt.Println("clean:", report.Clean, "inodes:", report.Inodes, "devices:", report.Devices)
	// Output: clean: true inodes: 2 devices: 2
}
