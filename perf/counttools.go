package perf

import (
	"archive/zip"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/jobs"
)

// toolsJob is the job in which ordinary programs copy a source tree into a mount.
const toolsJob = "tools"

// prepareTools generates a tree of the given number of files in scratch, and returns a job with a
// step for each installed tool. It records the other tools in rep as skipped.
func prepareTools(ctx context.Context, scratch string, files int, rep *Report) (jobs.Job, error) {
	job := jobs.Job{Name: toolsJob}
	for _, size := range treeFileBytes {
		job.RecordBytes += size / len(treeFileBytes)
	}
	src, zipped := &sourceTree{dir: filepath.Join(scratch, treeName)}, filepath.Join(scratch, "tree.zip")
	if err := untarTree(countDirs{fresh: src.dir}, files/len(treeFileBytes)*treeFanout); err != nil {
		return job, err
	}
	for _, err := range []error{src.pack(ctx, scratch), src.commit(ctx, scratch), writeZip(zipped, src.dir)} {
		if err != nil && cfs.KindOf(err) != cfs.NotFound { // a missing program is skipped below
			return job, err
		}
	}
	for _, argv := range [][]string{
		{"cp", "-a", src.dir + "/.", "."},
		{"rsync", "-a", src.dir + "/", "."},
		{"tar", "-xf", src.archive},
		{"unzip", "-q", zipped},
		{"git", "--git-dir", src.repo, "--work-tree", ".", "checkout", "-q", "-f"},
		{"rclone", "--config", os.DevNull, "copy", src.dir, "."},
	} {
		tool := argv[0]
		if _, err := exec.LookPath(tool); err != nil {
			rep.note("skipping %s: not installed", tool)
			rep.absent = append(rep.absent, Labels{"job": toolsJob, "op": tool})
			continue
		}
		job.Steps = append(job.Steps, jobs.Step{Name: tool, Run: func(ctx context.Context, t jobs.Trial) error {
			dir := filepath.Join(t.Dirs[0], tool)
			err := os.Mkdir(dir, 0o755)
			if err == nil {
				_, err = program(ctx, dir, nil, tool, argv[1:]...)
			}
			return err
		}, Check: func(ctx context.Context, t jobs.Trial) error {
			_, err := program(ctx, "", nil, "diff", "-rq", src.dir, filepath.Join(t.Dirs[1], tool))
			return err
		}})
	}
	return job, nil
}

func writeZip(path, dir string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	w := zip.NewWriter(f)
	return errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), f.Close())
}
