//go:build cgo

// Command cfs-query runs one query or report with DuckDB, in a sandbox. cfs mgmt starts it; users
// run "cfs query". It is the only command that needs cgo.
package main

import (
	"fmt"
	"os"

	"github.com/claudefs/claudefs/cmd/cfs-query/internal/worker"
	"github.com/claudefs/claudefs/internal/queryproto"
	"github.com/claudefs/claudefs/internal/version"
)

const usage = `cfs-query is the SQL engine of ClaudeFS %s, and speaks protocol version %d.
"cfs mgmt" starts it for each query. To run a query, use "cfs query".
`

func main() {
	switch args := os.Args[1:]; {
	case len(args) > 0 && args[0] == "--protocol":
		if err := worker.Serve(args, os.Stdin, os.Stdout, openDatabase); err != nil {
			fmt.Fprintln(os.Stderr, "cfs-query:", err)
			os.Exit(1)
		}
	case len(args) == 1 && (args[0] == "--help" || args[0] == "-h" || args[0] == "--version"):
		fmt.Printf(usage, version.String(), queryproto.Version)
	default:
		fmt.Fprintf(os.Stderr, usage, version.String(), queryproto.Version)
		os.Exit(2)
	}
}
