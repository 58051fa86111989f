package top

import (
	"strings"
	"testing"
)

func TestBatchJobs(t *testing.T) {
	const pod = "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0"
	site, err := ParseJobPatterns("sge=/sge/{id}.*/, slurm=/hpc/*/job_{id}, any=/*/*/*/run-{id}")
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ groups, want string }{
		{"0::/system.slice/slurmstepd.scope/sEKNKTV3WPV500/step_batch/user/task_0", "slurm:sEKNKTV3WPV500"},
		{"0::/hpc.slice/hpc-batch.slice/slurmstepd.scope/job_42/step_0", "slurm:42"},
		{"0::/../../system.slice/slurmstepd.scope/job_42", "slurm:42"},
		{"0::/system.slice/slurmstepd.scope/system", "unit:slurmstepd.scope"},
		{"4:memory:/pbs_jobs.service/jobid/101.head\n0::/system.slice/pbs.service", "pbs:101"},
		{"4:memory:/pbs_jobs.service/jobid/101[7].head.example", "pbs:101[7]"},
		{"0::/pbs_jobs.service/jobs/101.1/3", "pbs:101"},
		{"9:name=systemd:/system.slice/lsfd.service\n4:cpuacct:/lsf/farm/job.55.1234.1700000000", "lsf:55"},
		{"0::/lsf/farm/job.55[2].1234.1700000000", "lsf:55[2]"},
		{"0::/sge/77.1/master", "sge:77"},
		{"0::/hpc/gpu/job_9/step_0", "slurm:9"},
		{"0::/kubepods/burstable/pod" + pod + "/abc/system.slice/slurmstepd.scope/job_42/step_0", "pod:" + pod + "/slurm:42"},
		{"0::/kubepods/burstable/pod" + pod + "/abc/system.slice/slurmd.service", "pod:" + pod},

		// A group that a user or a job may create does not change whose job it is.
		{"0::/user.slice/slurmstepd.scope/job_42", "unit:slurmstepd.scope"},
		{"0::/user.slice/user-7.slice/user@7.service/run-42", "unit:user@7.service"},
		{"0::/../user.slice/user-7.slice/user@7.service/lsf/farm/job.55.1.1", "unit:user@7.service"},
		{"0::/system.slice/runner.service/system.slice/slurmstepd.scope/job_42", "unit:runner.service"},
		{"0::/system.slice/runner.service/pbs_jobs.service/jobid/101.head", "unit:runner.service"},
		{"0::/pbs_jobs.service/jobid/101.head/pod" + pod, "pbs:101"},
		{"0::/system.slice/slurmstepd.scope/job_42/step_0/user/slurmstepd.scope/job_43", "slurm:42"},
	} {
		if got := site.JobName(tc.groups + "\n"); got != tc.want {
			t.Errorf("%q: got %q, want %q", tc.groups, got, tc.want)
		}
	}
	if got := InPodOf("pod:"+pod+"/slurm:1", "slurm:2") + InPodOf("unit:a/b", "slurm:2"); got != "pod:"+pod+"/slurm:2" {
		t.Errorf("InPodOf: %q", got)
	}
}

func TestInvalidJobPatterns(t *testing.T) {
	for list, want := range map[string]string{
		"/sge/{id}":                            "want a short lowercase name",
		"sge=sge/{id}":                         "want a short lowercase name",
		"sge=/sge/{id},":                       "want a short lowercase name",
		"unit=/sge/{id}":                       "reserved",
		"sge=/sge/*":                           "{id} once",
		"sge=/{id}/{id}":                       "{id} once",
		"sge=/sys/fs/cgroup/sge/{id}":          "without /sys/fs/cgroup",
		"sge=/user.slice/*/{id}":               "pose as any job",
		"sge=/\xff/{id}":                       "UTF-8",
		"sge=/{id}" + strings.Repeat("a", 300): "longer than",
		strings.Repeat("a=/{id},", 16) + "b":   "exceed the limit",
	} {
		if _, err := ParseJobPatterns(list); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error = %v, want %q", list, err, want)
		}
	}
}

func TestOtherName(t *testing.T) {
	env := map[string]string{"SLURM_JOB_ID": "42", "SLURM_JOB_SLUID": "sEKNKTV3WPV500"}
	for name, want := range map[string]string{
		"slurm:42": "slurm:sEKNKTV3WPV500", "slurm:sEKNKTV3WPV500": "slurm:42", "slurm:43": "",
		"pbs:101[7].head.example": "pbs:101[7]", "pbs:101": "", "unit:a.service": "", "": "",
	} {
		if got := OtherName(name, func(key string) string { return env[key] }); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}

func FuzzJobPatterns(f *testing.F) {
	f.Add("sge=/sge/*.{id}", "0::/sge/a.1\n")
	f.Add(`a=/\*\{id}(`, "0::/user.slice/a\n")
	f.Fuzz(func(t *testing.T, list, groups string) {
		p, _ := ParseJobPatterns(list)
		if name := p.JobName(groups); name == "" || len(name) > MaxJobName {
			t.Errorf("%q gives %q", groups, name)
		}
	})
}
