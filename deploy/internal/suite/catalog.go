package suite

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// entry is a suite with its name and time limit.
type entry struct {
	name  string
	run   Func
	limit func(Options) time.Duration
}

// Names returns the names of the suites, in the order in which they run.
func Names() []string { return namesOf(catalog(nil)) }

func namesOf(suites []entry) (names []string) {
	for _, s := range suites {
		names = append(names, s.name)
	}
	return names
}

// catalog lists the suites. Those that measure latency come first, before the others have caused a
// replication backlog. Chaos comes last, because it may leave the cluster degraded.
func catalog(chaos Func) []entry {
	minutes := func(n time.Duration) func(Options) time.Duration {
		return func(Options) time.Duration { return n * time.Minute }
	}
	return []entry{
		{"metadata", onHost("metadata", topology.FUSEClient), minutes(5)},
		{"lag", onHost("lag", topology.Chaos), minutes(5)},
		{"posix", onHost("posix", topology.FUSEClient), minutes(5)},
		{"fsx", onHost("fsx", topology.FUSEClient), func(o Options) time.Duration { return o.fsxTime() + 5*time.Minute }},
		{"fio", onHost("fio", topology.FUSEClient), minutes(10)},
		{"nfs", protocolSuite("nfs", topology.ExportDir), minutes(5)},
		{"smb", runSMB, minutes(5)},
		{"s3", protocolSuite("s3", topology.BucketDir), minutes(5)},
		{"pjdfstest", runPjdfstest, minutes(15)},
		{"xfstests", runXfstests, minutes(135)},
		{"connectathon", runConnectathon, minutes(10)},
		{"chaos", chaos, func(o Options) time.Duration { return o.TimeLimit + 20*time.Minute }},
	}
}

// onHost returns a suite that is one workload, in the root directory of a host's mount.
func onHost(name string, role topology.Role) Func {
	return func(ctx context.Context, env Env) Result {
		return inSession(ctx, env, name, role, "/", func(s *session) { s.run(ctx, role, name, s.job) })
	}
}

// pick returns short in short mode, and otherwise full.
func pick[T any](o Options, short, full T) T {
	if o.Short {
		return short
	}
	return full
}

func (o Options) fsxTime() time.Duration {
	return cmp.Or(o.FSXTime, pick(o, 2*time.Second, 2*time.Minute))
}

// sampleTime limits each phase of a latency measurement, so that a slow cluster misses the target
// instead of the suite's time limit.
func (o Options) sampleTime() time.Duration { return pick(o, time.Second, time.Minute) }
