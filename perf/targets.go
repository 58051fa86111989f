package perf

import (
	"bytes"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// The operators and kinds of a Target.
const (
	AtLeast = ">="
	AtMost  = "<="

	KindHard   = "hard"   // a miss fails the gate
	KindReport = "report" // a miss is told
	// KindLimit bounds a count that load does not move. A miss fails the gate, and is not retried.
	KindLimit = "limit"
)

// Target is a bound on one number of a bench, or on the ratio of one of its rows to
// another.
type Target struct {
	Name string `json:"name"`
	What string `json:"what"` // for people
	// Metric of the row that has the labels Of, divided by that of the row that has
	// the labels Over, if any. Both are the median over the rounds.
	Metric Metric  `json:"metric"`
	Of     Labels  `json:"of"`
	Over   Labels  `json:"over,omitempty"`
	Op     string  `json:"op"`
	Value  float64 `json:"value"`
	Unit   string  `json:"unit,omitempty"` // of Value, as in unitTable; none for a ratio or a plain number
	Kind   string  `json:"kind"`
	// Change is by which part of the recorded baseline the number may be worse than that;
	// 0 when it is not compared.
	Change float64 `json:"change,omitempty"`
	// Optional skips the target on a machine that cannot measure it, instead of failing the gate.
	Optional bool `json:"optional,omitempty"`
	// Batched marks a count that depends on the machine's speed, because a timer closes the batches.
	Batched bool `json:"batched,omitempty"`
	// Headline names the deployment target that this bound measures: metadata, throughput or lag.
	Headline string `json:"headline,omitempty"`
	// Beside shows the figure with its Headline, but does not let it decide whether that is met.
	Beside bool `json:"beside,omitempty"`
}

// TargetFile is one bench, with its parameters, and the targets on what it measures:
//
//	{
//	  "bench": "io",
//	  "size": "1GiB",
//	  "params": {"engines": ["native", "fio"], "rw": "randread", "bs": "4KiB", "depth": [32], "runtime": "1s", "rounds": 5},
//	  "targets": [{"name": "...", "what": "...", "metric": "iops", "of": {"engine": "native"}, "over": {"engine": "fio"},
//	    "op": ">=", "value": 1, "kind": "hard", "change": 0.3}]
//	}
//
// The parameters are the fields of IOConfig, LogConfig, OpenConfig, CleanConfig, ECConfig,
// WireConfig, FileConfig, FuseConfig, OptraceConfig, MetaConfig, CeilingConfig, DatasetConfig or
// ReplicationConfig. The bench "counts" takes "rounds" and, optionally, "transport" and "jobs".
// The bench "costs" takes "rounds" and "limits", a table whose cells become targets.
type TargetFile struct {
	Path    string          `json:"-"` // of the file, for errors and reports
	Bench   string          `json:"bench"`
	Size    units.Bytes     `json:"size"` // of the file that io and log work on; the others know theirs
	Params  json.RawMessage `json:"params"`
	Targets []Target        `json:"targets"`

	plan benchPlan
}

//go:embed targets
var embedded embed.FS

// Profiles are the names of those that are built in.
func Profiles() []string {
	var names []string
	entries, _ := fs.ReadDir(embedded, "targets") // it cannot fail: it is in the program
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// Profile is the directory of the target files that are built in under a name,
// such as ci.
func Profile(name string) (fs.FS, error) {
	if names := Profiles(); !slices.Contains(names, name) {
		return nil, cfs.Errorf("--profile", cfs.Usage, "unknown profile %q: want one of %s", name, strings.Join(names, ", "))
	}
	return fs.Sub(embedded, path.Join("targets", name))
}

// ReadTargets reads every *.json of a directory, in the order of their names.
// Invalid, naming the file and the field, when one is not as it should be.
func ReadTargets(dir fs.FS) ([]*TargetFile, error) {
	names, err := fs.Glob(dir, "*.json")
	if err != nil {
		return nil, cfs.E("load targets", cfs.IO, err)
	}
	var files []*TargetFile
	where := map[string]string{} // target: file
	for _, name := range names {
		text, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, cfs.E("load targets", cfs.KindOf(err), err)
		}
		f, err := parseTargets(name, text)
		if err != nil {
			return nil, err
		}
		for _, t := range f.Targets {
			if other, twice := where[t.Name]; twice {
				return nil, cfs.Errorf(name, cfs.Invalid, "targets: the name %q is also used in %s", t.Name, other)
			}
			where[t.Name] = name
		}
		files = append(files, f)
	}
	if len(files) == 0 {
		return nil, cfs.Errorf("load targets", cfs.NotFound, "no *.json files found")
	}
	return files, nil
}

// parseTargets reads one file.
func parseTargets(name string, text []byte) (*TargetFile, error) {
	f := &TargetFile{Path: name}
	if err := strictJSON(text, f); err != nil {
		return nil, cfs.E(name, cfs.Invalid, err)
	}
	kind, ok := benchTable[f.Bench]
	if !ok {
		return nil, cfs.Errorf(name, cfs.Invalid, "bench: unknown benchmark %q: want one of %s", f.Bench, strings.Join(benchNames(), ", "))
	}
	f.plan = kind.plan()
	if err := strictJSON(f.Params, f.plan); err != nil {
		return nil, cfs.Errorf(name, cfs.Invalid, "params: %w", err)
	}
	if err := f.plan.valid(int64(f.Size)); err != nil {
		// What the command line calls --rw, the file calls rw.
		return nil, cfs.Errorf(name, cfs.Invalid, "params: %s", strings.ReplaceAll(err.Error(), "--", ""))
	}
	if table, ok := f.plan.(*costsConfig); ok {
		f.Targets = append(f.Targets, table.targets()...)
	}
	if len(f.Targets) == 0 {
		return nil, cfs.Errorf(name, cfs.Invalid, "targets: at least one is required")
	}
	for i := range f.Targets {
		if err := f.Targets[i].check(); err != nil {
			return nil, cfs.Errorf(name, cfs.Invalid, "targets[%d].%w", i, err)
		}
	}
	return f, nil
}

// strictJSON decodes one document that has no field that is not known.
func strictJSON(text []byte, into any) error {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		var syntax *json.SyntaxError
		if errors.As(err, &syntax) {
			return fmt.Errorf("at byte %d: %w", syntax.Offset, err)
		}
		return err
	}
	if dec.More() {
		return errors.New("unexpected data after the JSON document")
	}
	return nil
}

// check names the field that is wrong.
func (t *Target) check() error {
	switch {
	case t.Name == "":
		return errors.New("name: required")
	case t.What == "":
		return fmt.Errorf("what: %s: required", t.Name)
	case infoOf(t.Metric) == nil:
		return fmt.Errorf("metric: %s: unknown metric %q", t.Name, t.Metric)
	case len(t.Of) == 0:
		return fmt.Errorf("of: %s: at least one label is required", t.Name)
	case t.Op != AtLeast && t.Op != AtMost:
		return fmt.Errorf("op: %s: invalid value %q: want %s or %s", t.Name, t.Op, AtLeast, AtMost)
	case t.Kind != KindHard && t.Kind != KindReport && t.Kind != KindLimit:
		return fmt.Errorf("kind: %s: invalid kind %q: want %s, %s or %s", t.Name, t.Kind, KindLimit, KindHard, KindReport)
	case t.Op == AtLeast && t.Value <= 0:
		return fmt.Errorf("value: %s: a minimum of %g is always met", t.Name, t.Value)
	case t.Change < 0:
		return fmt.Errorf("change: %s: invalid fraction %g", t.Name, t.Change)
	}
	for _, labels := range []struct {
		field string
		of    Labels
	}{{"of", t.Of}, {"over", t.Over}} {
		for k := range labels.of {
			if !slices.Contains(labelOrder, k) {
				return fmt.Errorf("%s: %s: unknown label %q", labels.field, t.Name, k)
			}
		}
	}
	if err := t.checkHeadline(); err != nil {
		return err
	}
	return t.checkUnit()
}

// checkUnit refuses a number of which nobody knows how much it is.
func (t *Target) checkUnit() error {
	in := infoOf(t.Metric).in
	switch {
	case t.Over != nil && t.Unit != "":
		return fmt.Errorf("unit: %s: a ratio takes no unit", t.Name)
	case t.Over != nil || t.Unit == in:
		return nil
	case in == "":
		return fmt.Errorf("unit: %s: %s takes no unit", t.Name, t.Metric)
	case t.Unit == "":
		return fmt.Errorf("unit: %s: %g needs a unit: want one of %s", t.Name, t.Value, unitsLike(in))
	case unitTable[t.Unit].of != unitTable[in].of:
		return fmt.Errorf("unit: %s: invalid unit %q: want one of %s", t.Name, t.Unit, unitsLike(in))
	}
	return nil
}

// inUnit is a value of the metric in the target's unit.
func (t *Target) inUnit(v float64) float64 {
	if t.Unit == "" {
		return v
	}
	return v * unitTable[infoOf(t.Metric).in].factor / unitTable[t.Unit].factor
}

// row is the one that has the labels. Unsupported when it was left out.
func (t *Target) row(r *Report, labels Labels) (*Row, error) {
	if row, ok := r.find(labels); ok {
		return row, nil
	}
	if slices.ContainsFunc(r.absent, labels.has) {
		return nil, cfs.Errorf("target "+t.Name, cfs.Unsupported, "no %s: %s", labels, strings.Join(r.Notes, "; "))
	}
	return nil, cfs.Errorf("target "+t.Name, cfs.Invalid, "want exactly one benchmark row with %s", labels)
}

// samples are the target's number in each round, in its unit: at least one.
func (t *Target) samples(r *Report) ([]float64, error) {
	row, err := t.row(r, t.Of)
	if err != nil {
		return nil, err
	}
	all := row.values(t.Metric)
	for i := range all {
		all[i] = t.inUnit(all[i])
	}
	if t.Over != nil {
		base, err := t.row(r, t.Over)
		if err != nil {
			return nil, err
		}
		all = row.ratios(base, t.Metric)
	}
	if len(all) == 0 && t.fromKernel() {
		return nil, cfs.Errorf("target "+t.Name, cfs.Unsupported, "the kernel histograms have no samples for it")
	}
	if len(all) == 0 {
		return nil, cfs.Errorf("target "+t.Name, cfs.Invalid, "the benchmark does not measure %s for %s", t.Metric, row.Labels)
	}
	return all, nil
}

// met reports whether a number is within the target.
func (t *Target) met(v float64) bool {
	if t.Op == AtLeast {
		return v >= t.Value
	}
	return v <= t.Value
}

// decisive returns the attempt that a target is judged by: the worst for a limit, else the best.
func (t *Target) decisive(attempts []float64) float64 {
	if (t.Op == AtLeast) == (t.Kind == KindLimit) {
		return slices.Min(attempts)
	}
	return slices.Max(attempts)
}
