package jobs

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// runJob runs a job in a local directory, and calls damage for its first file after the first step.
func runJob(ctx context.Context, dir string, job Job, ops int, damage func(path string)) error {
	trial := Trial{Dirs: []string{dir, dir}, Ops: ops, Lockstep: ops > 1}
	for i, step := range job.Steps {
		if step.NonOwner && os.Geteuid() != 0 {
			continue
		}
		err := step.Run(ctx, trial)
		if i == 0 && step.Name == "ingest" {
			damage(filepath.Join(dir, trial.sampleName(0)))
		} else if i == 0 {
			damage(trial.path(0, 0))
		}
		if err == nil && step.Check != nil {
			err = step.Check(ctx, trial)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func TestJobsVerifyTheirData(t *testing.T) {
	defer unix.Umask(unix.Umask(0o022))
	for _, job := range All() {
		t.Run(job.Name, func(t *testing.T) {
			run := func(ctx context.Context, ops int, damage func(string) error) error {
				return runJob(ctx, t.TempDir(), job, ops, func(path string) {
					if err := damage(path); err != nil {
						t.Fatal(err)
					}
				})
			}
			keep := func(string) error { return nil }
			for _, ops := range []int{1, 9} {
				if err := run(t.Context(), ops, keep); err != nil {
					t.Errorf("%d operations: %v", ops, err)
				}
			}
			replace := func(path string) error { return os.WriteFile(path, record(1, job.RecordBytes), 0) }
			if err := run(t.Context(), 1, replace); cfs.KindOf(err) != cfs.Corrupt {
				t.Errorf("wrong record: got %v, want Corrupt", err)
			}
			if run(t.Context(), 1, func(path string) error { return os.Truncate(path, 0) }) == nil {
				t.Error("a truncated file was accepted")
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if err := run(ctx, 1, keep); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want Canceled", err)
			}
		})
	}
}

// Separate directories stand in for the mounts, so that each shows what was written through it.
func TestSharedJobsUseEveryMount(t *testing.T) {
	const perMount = 4
	for _, mounts := range []int{2, 3, 8} {
		for _, job := range []Job{sharedDir(), sharedFile("file", 0, 100)} {
			trial := Trial{Ops: mounts * perMount}
			for range mounts {
				trial.Dirs = append(trial.Dirs, t.TempDir())
			}
			if err := job.Steps[0].Run(t.Context(), trial); err != nil {
				t.Fatal(err)
			}
			for i := range trial.Ops {
				file, off := i, 0
				if job.Bandwidth {
					file, off = 0, i*job.RecordBytes
				}
				got, err := os.ReadFile(trial.path(i%mounts, file))
				if err != nil || len(got) < off || !bytes.HasPrefix(got[off:], record(i, job.RecordBytes)) {
					t.Errorf("%s on %d mounts: mount %d lacks record %d: %v", job.Name, mounts, i%mounts, i, err)
				}
			}
		}
	}
}

func TestNonOwnerCannotOpenPrivateFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "private")
	if err := os.WriteFile(path, nil, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := openAsNobody(unix.AT_FDCWD, path, unix.O_RDONLY, 0); !errors.Is(err, os.ErrPermission) {
		t.Errorf("got %v, want a permission error", err)
	}
}
