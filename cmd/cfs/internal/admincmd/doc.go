// Package admincmd implements "cfs admin". It parses arguments and formats results; package admin
// talks to the cluster.
//
//	root.AddCommand(admincmd.New())
//
// Each file holds one group of subcommands. To add one, build it with adminFlags.command, which
// connects and passes an adminRun, and register it in newCommand. Print through the run's
// cli.Output so that --json works, and list the JSON document in TestGolden of cmd/cfs.
package admincmd
