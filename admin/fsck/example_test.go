package fsck_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func ExampleRun() {
	cluster := testcluster.MustStart() // A cluster inside this process; see admin.Dial for a real one.
	defer cluster.MustClose()
	cluster.MustMkdir("home")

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
