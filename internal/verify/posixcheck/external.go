package posixcheck

import _ "embed"

// FioJobs holds the options of fio jobs that write files and verify them, by name.
var FioJobs = map[string][]string{
	"sequential":        {"--rw=write", "--bs=1M", "--size=48M", "--ioengine=psync", "--fsync_on_close=1"},
	"odd blocks":        {"--rw=randwrite", "--bsrange=512-96k", "--bs_unaligned", "--size=12M", "--ioengine=psync", "--norandommap"},
	"random":            {"--rw=randwrite", "--bs=4k", "--size=8M", "--ioengine=psync", "--fsync=64"},
	"direct, queued":    {"--rw=randwrite", "--bs=16k", "--size=16M", "--ioengine=io_uring", "--iodepth=16", "--direct=1"},
	"mapped":            {"--rw=randwrite", "--bs=4k", "--size=8M", "--ioengine=mmap"},
	"mixed":             {"--rw=randrw", "--rwmixread=40", "--bs=8k", "--size=8M", "--ioengine=psync", "--verify_backlog=64"},
	"several processes": {"--rw=randwrite", "--bs=4k", "--size=3M", "--ioengine=psync", "--numjobs=4"},
}

// FioArgs returns the arguments with which fio runs one of FioJobs in dir.
func FioArgs(dir, job string) []string {
	return append([]string{
		"--name=verify", "--directory=" + dir, "--verify=crc32c", "--verify_fatal=1", "--verify_state_save=0",
		"--do_verify=1", "--unlink=1", "--randrepeat=0", "--output-format=terse",
	}, FioJobs[job]...)
}

// XfstestsFailures is the table of the known failures of xfstests.
//
//go:embed xfstests.md
var XfstestsFailures string

// XfstestsJudge is an awk program that reads XfstestsFailures and then the check.log of a run.
//
//go:embed xfstests.awk
var XfstestsJudge string
