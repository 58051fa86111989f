package top

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestJobName(t *testing.T) {
	const pod = "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0"
	for groups, want := range map[string]string{
		"": OtherJobs,
		"0::/system.slice/slurmstepd.scope/job_42/step_0/user/task_1\n":                                             "slurm:42",
		"0::/system.slice/node1_slurmstepd.scope/job_42\n":                                                          "slurm:42",
		"5:memory:/slurm/uid_1000/job_7/step_batch\n1:name=systemd:/system.slice/slurmd.service\n":                  "slurm:7",
		"0::/kubepods/burstable/pod" + pod + "/abc\n":                                                               "pod:" + pod,
		"0::/kubepods.slice/kubepods-pod" + strings.ReplaceAll(pod, "-", "_") + ".slice/cri-containerd-abc.scope\n": "pod:" + pod,
		"0::/system.slice/nginx.service/worker\n":                                                                   "unit:nginx.service",
		"0::/user.slice/user-7.slice/user@7.service/app.slice/build.scope\n":                                        "unit:user@7.service/build.scope",
		// A user's own groups cannot pose as a job or a pod.
		"0::/user.slice/user-7.slice/user@7.service/slurmstepd.scope/job_42\n": "unit:user@7.service/slurmstepd.scope",
		"0::/user.slice/user-7.slice/user@7.service/pod" + pod + "\n":          "unit:user@7.service",
		"4:memory:/long/path\n0::/a:b\n":                                       "cgroup:/a:b",
	} {
		if got := (JobPatterns{}).JobName(groups); got != want {
			t.Errorf("%q: got %q, want %q", groups, got, want)
		}
	}
}

func FuzzJobName(f *testing.F) {
	f.Add("1:cpu:/slurm/uid_1/job_2\n0::/a.scope\n")
	f.Fuzz(func(t *testing.T, groups string) {
		if name := (JobPatterns{}).JobName(groups); name == "" || len(name) > MaxJobName {
			t.Errorf("%q gives %q", groups, name)
		}
	})
}

func TestJobsAreBoundedAndLoseNoCounts(t *testing.T) {
	var jobs Jobs
	now := time.Now()
	for i := range 2 * MaxJobs {
		jobs.Get(fmt.Sprint(i), now).Op(7, time.Duration(i))
	}
	var total JobCounts
	report := jobs.Drain()
	for _, r := range report {
		total.Add(r.JobCounts)
	}
	if len(report) != MaxReportedJobs+1 || report[0].Name != fmt.Sprint(MaxJobs-1) || report[0].UID != 7 || total.Ops != 2*MaxJobs {
		t.Errorf("%d jobs with %d operations, the first %+v", len(report), total.Ops, report[0])
	}
	if again := jobs.Drain(); len(again) != 0 {
		t.Errorf("reported twice: %+v", again)
	}
	if j := jobs.Get("late", now.Add(2*jobIdle)); j.Name != "late" || len(jobs.byName) > MaxJobs+1 {
		t.Errorf("a new job among %d idle ones is %q", len(jobs.byName), j.Name)
	}
}

func TestCountingAJobDoesNotAllocate(t *testing.T) {
	j := new(Jobs).Get("job", time.Now())
	if n := testing.AllocsPerRun(100, func() { j.Op(1, time.Second); j.Read(1); j.Wrote(1) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
