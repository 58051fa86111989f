package jobs

import (
	"testing"
)

// With separate directories for the two mounts, the second sees nothing, which each job must
// notice.
func TestMetadataJobsCheckTheirEffect(t *testing.T) {
	for _, job := range Metadata() {
		for _, shared := range []bool{true, false} {
			trial := Trial{Dirs: []string{t.TempDir(), t.TempDir()}, Ops: 20}
			if shared {
				trial.Dirs[1] = trial.Dirs[0]
			}
			var err error
			for _, step := range job.Steps {
				if err == nil {
					err = step.Run(t.Context(), trial)
				}
				if err == nil && step.Check != nil {
					err = step.Check(t.Context(), trial)
				}
			}
			if (err == nil) != shared {
				t.Errorf("%s, with one file system: %v: got %v", job.Name, shared, err)
			}
		}
	}
}
