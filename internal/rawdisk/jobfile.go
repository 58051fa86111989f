package rawdisk

import (
	"context"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// maxFileJobs bounds the jobs of a file that are read.
const maxFileJobs = 1000

// JobFile is a file of fio's own form
// (https://fio.readthedocs.io/en/latest/fio_doc.html#job-file-format).
type JobFile struct {
	Fio  string // the program
	Path string
	// Where its jobs work: Dir is where relative names are, File what all jobs work on that
	// name none. Both may be empty.
	Dir, File string
	// ReadOnly has fio refuse jobs that write.
	ReadOnly bool
}

// JobResult is what one job did in one direction.
type JobResult struct {
	Job string // its name; from the second of a name on with #2, #3
	RW  string // read or write
	Result
}

// args is fio's command line, without the program.
func (f *JobFile) args(more ...string) []string {
	if f.Dir != "" {
		more = append(more, "--directory="+strings.ReplaceAll(f.Dir, ":", `\:`))
	}
	if f.File != "" {
		more = append(more, "--filename="+strings.ReplaceAll(f.File, ":", `\:`))
	}
	if f.ReadOnly {
		more = append(more, "--readonly")
	}
	return append(more, f.Path)
}

// Check has fio read the file. IO, with fio's own words, when it does not take it; Usage
// when the file says itself where it works: then it can be brought nowhere else, and fio heeds
// any name in it before File.
func (f *JobFile) Check(ctx context.Context) error {
	out, _, err := execute(ctx, f.Fio, []string{"--showcmd", f.Path})
	if err != nil {
		return cfs.E("fio "+f.Path, cfs.KindOf(err), err)
	}
	for option := range strings.SplitSeq(string(out), " --") {
		name, value, _ := strings.Cut(option, "=")
		value = strings.TrimSpace(value)
		if name == "directory" || name == "filename" && (f.File != "" || strings.HasPrefix(value, "/")) {
			return cfs.Errorf(f.Path, cfs.Usage, "the job file sets its own target (%s=%s): remove that option", name, value)
		}
	}
	return nil
}

// Run runs the jobs. IO when fio or a job fails, with what fio said.
func (f *JobFile) Run(ctx context.Context) ([]JobResult, error) {
	op := "fio " + f.Path
	out, said, err := execute(ctx, f.Fio, f.args("--output-format=json"))
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	results, err := ParseJobs(out)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), withWords(err, said))
	}
	return results, nil
}

// ParseJobs reads fio's JSON report of any jobs that read or wrote. Corrupt when it is none.
func ParseJobs(out []byte) ([]JobResult, error) {
	r, err := decode(out)
	if err != nil {
		return nil, err
	}
	if len(r.Jobs) > maxFileJobs {
		return nil, cfs.Errorf("read fio's report", cfs.Corrupt, "too many jobs: %d (limit %d)", len(r.Jobs), maxFileJobs)
	}
	var results []JobResult
	seen := map[string]int{}
	for i := range r.Jobs {
		j := &r.Jobs[i]
		name := j.Name
		if seen[name]++; seen[name] > 1 {
			name = fmt.Sprintf("%s#%d", name, seen[name])
		}
		for _, s := range []struct {
			rw   string
			side *side
		}{{"read", &j.Read}, {"write", &j.Write}} {
			if s.side.Ops == 0 && j.Error == 0 {
				continue
			}
			res, err := j.result(r.Version, s.side)
			if err != nil {
				return nil, cfs.E("job "+name, cfs.KindOf(err), err)
			}
			results = append(results, JobResult{name, s.rw, res})
		}
	}
	if len(results) == 0 {
		return nil, cfs.Errorf("read fio's report", cfs.Corrupt, "no job performed any I/O")
	}
	return results, nil
}
