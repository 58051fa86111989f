package figures

import "github.com/claudefs/claudefs/perf"

// workload is a row of a published table.
type workload struct {
	labels string // of its rows in a report, without the engine
	title  string
	metric perf.Metric
}

// These two are in the summary whatever their results, because training sites look for them first.
var (
	coldRead   = workload{"op=read/bs=1MiB", "read a large file cold", perf.BytesPerSecond}
	checkpoint = workload{"job=checkpoint/op=write", "write a checkpoint", perf.BytesPerSecond}
)

var oneMountWorkloads = []workload{
	{"op=write/bs=1MiB", "write a large file and fsync", perf.BytesPerSecond},
	coldRead,
	{"op=randread/bs=4KiB/depth=1/state=buffered", "buffered 4 KiB reads, depth 1", perf.IOPS},
	{"op=randread/bs=4KiB/depth=16", "direct 4 KiB reads, depth 16", perf.IOPS},
	{"op=randwrite/bs=4KiB/depth=16", "direct 4 KiB writes, depth 16", perf.IOPS},
	{"op=syncwrite/bs=4KiB/depth=1/sync=fsync", "write 4 KiB and fsync", perf.IOPS},
	{"op=create/depth=1", "create files, one thread", perf.IOPS},
	{"op=create/depth=8", "create files, 8 threads", perf.IOPS},
	{"op=create/depth=8/state=shared", "create files, 8 threads in one directory", perf.IOPS},
	{"op=create/bs=4KiB/depth=8/sync=fsync", "create, write 4 KiB and fsync, 8 threads", perf.IOPS},
	{"op=stat/depth=1", "stat fresh names", perf.IOPS},
	{"op=stat/depth=1/state=older", "stat older names", perf.IOPS},
	{"op=rename/depth=1", "rename", perf.IOPS},
	{"op=unlink/depth=1", "unlink", perf.IOPS},
	{"op=untar", "untar a source tree", perf.Seconds},
	{"op=find", "find in a source tree", perf.Seconds},
	{"op=grep", "grep a source tree cold", perf.Seconds},
	{"op=diff", "diff a source tree", perf.Seconds},
	{"op=clone", "git clone", perf.Seconds},
	{"op=build", "go build", perf.Seconds},
	{"op=rm", "rm -rf", perf.Seconds},
	{"op=grep/state=untarred", "grep after untar", perf.Seconds},
	{"op=grep/state=cloned", "grep after git clone", perf.Seconds},
	{"op=diff/state=warm", "repeated diff", perf.Seconds},
	{"op=status/state=warm", "repeated git status", perf.Seconds},
	{"op=make/state=warm", "make with nothing to do", perf.Seconds},
}

var sharedWorkloads = []workload{
	{"job=images/op=ingest", "write 110 kB files", perf.IOPS},
	{"job=images/op=epoch", "read 110 kB files shuffled", perf.IOPS},
	checkpoint,
	{"job=checkpoint/op=mmap", "load a checkpoint with mmap", perf.BytesPerSecond},
	{"job=ior-hard/op=write", "all mounts write 47 kB records to one file", perf.BytesPerSecond},
	{"job=ior-hard/op=read", "read a file of 47 kB records", perf.BytesPerSecond},
	{"job=ior-easy/op=write", "all mounts write 1 MiB records to one file", perf.BytesPerSecond},
	{"job=ior-easy/op=read", "read a file of 1 MiB records", perf.BytesPerSecond},
	{"job=samples/op=ingest", "write 4 kB files", perf.IOPS},
	{"job=samples/op=epoch", "read 4 kB files shuffled", perf.IOPS},
	{"job=mdtest-hard/op=create", "all mounts create files in one directory", perf.IOPS},
	{"job=mdtest-hard/op=read", "all mounts read files in one directory", perf.IOPS},
	{"job=mdtest-hard/op=remove", "all mounts remove files in one directory", perf.IOPS},
	{"job=log/op=append", "append lines to a log", perf.IOPS},
	{"job=log-watched/op=append", "append lines to a log that another mount has open", perf.IOPS},
}
