// Package perf measures the mechanisms: the I/O engines beside fio, the log on a
// device, its start and its cleaner, and holds the results against targets.
//
// # What is measured, and how
//
// A bench compares rows (an engine, a record size, a number of goroutines). Its
// rows take turns, A B C A B C, so that a drift of the machine meets all of
// them; every round of a row gives a set of values ([Values]), medians count,
// and a ratio is the median of the ratios of each round. Ratios are what carries
// over from one machine to another.
//
//   - [BenchIO]: one job through each engine and through fio
//   - [BenchLog]: puts and gets through nvme.Log, beside fio
//   - [BenchOpen]: the start of a log, closed and killed
//   - [BenchClean]: what the cleaner writes for each byte that is put
//   - [BenchEC]: the arithmetic of stripes, on one goroutine over cold memory
//   - [BenchWire]: requests and payloads over one connection, beside bare TCP
//   - [BenchFile]: files in a mounted cluster, beside fio on the disk below it
//   - [BenchCeiling]: a mount and the SDK, compared with a cluster that does only unavoidable work
//   - [BenchDataset]: epochs over small files, snapshot mounts, streams and the cache directory
//   - [BenchFuse]: the kernel's requests to mounts, over each transport
//   - [BenchOptrace]: what it costs to note where the time of operations goes
//   - [BenchMeta]: the metadata service, three voters as processes, beside one log on the disk
//   - [BenchRaft]: its commits alone, without the client library
//   - [BenchReplication]: lag, bulk transfer and catching up between two sites
//   - [BenchNFS], [BenchS3], [BenchSMB]: the gateways, beside other servers on a mount
//   - [BenchFio]: any fio jobs, on a disk or in a mount, beside a local directory
//   - [BenchPeers]: the same work in several mounted file systems
//
// A row also says which layers have its time, where several are at work: the device and the
// log by a clock between them, the processes of a cluster by their own histograms, which are
// asked before and after each round.
//
// Each returns a [Report], which prints as a table, as JSON and in Go's benchmark
// format. [RunGate] runs the benches that its [TargetFile]s ask for and gives a
// [Verdict] on each target: measured against its bound, and against what was measured before
// ([Baseline]); a miss comes with the layer to blame. Files that a bench makes are written once in full
// before the clock runs, and removed at the end; what exists is read, and is
// written only when the caller says so.
//
// BenchFile drives a cluster as a person would: it starts, breaks, mounts anew and
// removes it by `cfs demo`, and asks its servers over the wire. Reads are cold because
// the mount is a new one, and the counters of its client must agree; a read with a node
// dead must have reconstructed something. What a shape asks of a server that does not
// answer fails the bench.
//
// BenchMeta starts its servers itself: it counts their processor time and memory, and
// kills the one that leads. Their fdatasyncs are counted by the kernel:
// a voter that acknowledges without syncing its log fails the bench. Its large
// namespace is made as the voters' state by the caller, as a snapshot would be
// installed; lookups go over the wire without a client, whose caches would answer.
//
// A [Trace] and a [Flame] measure nothing that they drive. The one times in the kernel
// what running processes do and wait for, the other shows in which functions they spend
// their time, as an image that a page may embed ([Flame.WriteSVG]).
//
// # Numbers
//
// Latencies come from a [latency.Histogram]: percentiles are at most 1/64 above the
// truth and never below. CPU time is the whole process's, collector and kernel
// threads of the ring included; fio's is what fio reports of its job.
// Allocations are those of the whole process too, rounded to a hundredth for
// each operation.
//
// # Reading order
//
// report.go (what comes out), drive.go (one round), rounds.go (turns), engines.go
// and io.go, logrig.go and logbench.go, openbench.go, cleanbench.go, ecbench.go, wirebench.go, file.go (with
// filecluster.go, query.go, fileshapes.go, overwrite.go), meta.go (with voters.go,
// commits.go, metashapes.go, metabulk.go), fusebench.go, fio.go, peers.go (with peersteps.go, peerfiles.go, peertree.go), then
// ceiling.go (with ceilingloads.go, ceilingcluster.go, usage.go), dataset.go,
// counts.go (with countloads.go, counters.go), layers.go, observe.go, targets.go, gate.go,
// verdict.go, summary.go and htmlreport.go; trace.go and flame.go stand alone.
package perf
