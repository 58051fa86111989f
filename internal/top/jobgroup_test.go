package top

import "testing"

func TestJobGroup(t *testing.T) {
	const slurm, pod = "/system.slice/slurmstepd.scope/job_42", "/kubepods/pod0123abcd-0123-0123-0123-0123456789ab/c1"
	for cgroups, want := range map[string]JobGroup{
		"0::" + slurm + "/step_0/user/task_0\n":         {0, slurm, true},
		"0::/../.." + slurm + "/step_batch\n":           {0, "/../.." + slurm, true},
		"0::" + pod + slurm + "/step_0\n":               {0, pod + slurm, true},
		"4:memory:/slurm/uid_1/job_7/step_0\n0::/a\n":   {4, "/slurm/uid_1/job_7", true},
		"0::" + pod + "\n":                              {0, pod, false},
		"4:memory:/a/long/path\n1:name=systemd:/u\n":    {1, "/u", false},
		"4:memory:/a/long/path\n3:cpu:/b\n0::/\n":       {4, "/a/long/path", false},
		"4:memory:/a/long/path\n0::/user.slice/s.scope": {0, "/user.slice/s.scope", false},
	} {
		if got := (JobPatterns{}).JobGroup(cgroups); got != want || got.IsRoot() {
			t.Errorf("%q: got %+v, want %+v", cgroups, got, want)
		}
	}
	if got := (JobPatterns{}).JobGroup("3:cpu:/../..\n0::/\n"); !got.IsRoot() {
		t.Errorf("a kernel thread is in %+v", got)
	}
}
