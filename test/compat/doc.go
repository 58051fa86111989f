// Package compat checks that this tree stays compatible with its releases.
//
// # Golden lists
//
// Each list in testdata has one line for every item that users or older binaries depend on:
//
//	*.flags.txt     commands and flags of a binary    TestGolden in cmd/*
//	*.json.txt      fields of its --json output       TestGolden in cmd/*
//	metrics.txt     metrics of servers and mounts     TestRecordedClusters
//	numbers.txt     numbers on the wire and on disk   TestGoldenNumbers
//	api.txt         exported Go API                   TestAPI
//	routes.txt      HTTP routes and their fields      TestGoldenDeclarations
//	allmetrics.txt  metrics of all programs           TestGoldenDeclarations
//	checks.txt      codes of health checks            TestGoldenDeclarations
//	chart.txt       values of the Helm chart          TestGoldenDeclarations
//	targets.txt     make targets                      TestGoldenDeclarations
//
// A test fails if a listed item is removed or changed. For the first four, it also fails if an item
// is not listed yet. This command appends new items and never drops a line:
//
//	go test ./test/compat ./cmd/cfs{,-perf,-s3,-storaged} -run 'Golden|RecordedClusters' -update
//
// Edit a line by hand only if no release has included it: TestReleasedDataIsFrozen compares the
// lists and the recorded clusters with the last release. A new command with --json also needs a
// row in its binary's golden_test.go.
//
// # Recorded clusters
//
// Each directory testdata/level* holds a cluster that was written at one feature level:
//
//	cluster.tar.gz   data directories and devices of three servers
//	manifest.txt     the files, as the recording binaries reported them
//	snapshot.txt     from level 7, the files in a snapshot
//	replay.txt       state hashes of node 1's Raft log, as the recording code computed them
//	go.mod           keeps the directory out of the module's download, where its tests skip
//
// TestRecordedClusters starts today's servers on the cluster and verifies the manifest. It needs
// root and /dev/fuse. TestReplayRecordedLogs in package raftmeta replays the log. The certificates
// and keys in the archive were made for these tests and are valid from 2000 to 2200. The
// archive of an encrypted cluster includes its master key.
//
// # Adding a level or a release
//
// A release adds at most one feature level, with a plain and an encrypted recording. After adding
// that level, and after each change to it, record the working tree as root:
//
//	make record
//
// The logs together must contain every operation kind. If the workload in record_test.go does not
// produce a new kind, extend it. Never record a released level again to make a test pass.
//
// The last commit before a release's tag holds the results of:
//
//	go test ./test/compat -run 'TestAPI$|GoldenDeclarations' -update
//	make record   # if the release adds a level
//
// After the tag, add a row to the table in test/internal/release, which extends the upgrade and
// takeover tests, and raise the version in internal/version and in the chart. A release without a
// new level names its predecessor's recordings. To record a commit of the history, run:
//
//	test/compat/record.sh LEVEL-VERSION[-encrypted] COMMIT
package compat
