// Command cfs-s3 serves a directory of a ClaudeFS cluster to S3 clients. It is a program of its own
// so that cfs does not link the S3 libraries.
package main

import (
	"os"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

func main() {
	os.Exit(cli.Main(newRoot()))
}
