package ops

import (
	"bytes"
	"flag"
	"fmt"
	"go/format"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

var update = flag.Bool("update", false, "rewrite the golden files and the generated rows of package cfs")

// compareGolden compares a file with what it should contain, or with -update rewrites it.
func compareGolden(t *testing.T, path string, want []byte) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	haveLines := strings.Split(string(have), "\n")
	for i, line := range strings.Split(string(want), "\n") {
		if i >= len(haveLines) || haveLines[i] != line {
			t.Fatalf("%s:%d would now be\n%s\nIf that is intended, run go test ./internal/ops -update", path, i+1, line)
		}
	}
	if len(have) != len(want) {
		t.Fatalf("%s has extra lines", path)
	}
}

func allKinds(yield func(cfs.OpKind) bool) {
	for k := cfs.OpCreate; k.Valid(); k++ {
		if !yield(k) {
			return
		}
	}
}

// uses are changes of a plain operation. They set raw fields, so that the golden file does not
// depend on the encodings and variants that it checks.
var uses = []struct {
	name string
	set  func(*cfs.Command, *cfs.Op)
}{
	{"no name", func(_ *cfs.Command, op *cfs.Op) { op.Name = "" }},
	{"no inode", func(_ *cfs.Command, op *cfs.Op) { op.Ino = 0 }},
	{"inode", func(_ *cfs.Command, op *cfs.Op) { op.Ino = plainIno }},
	{"lease", func(_ *cfs.Command, op *cfs.Op) { op.Lease = true }},
	{"exclusive", func(_ *cfs.Command, op *cfs.Op) { op.Exclusive = true }},
	{"hold", func(_ *cfs.Command, op *cfs.Op) { op.Hold = true }},
	{"others' holds", func(_ *cfs.Command, op *cfs.Op) { op.Holds = []cfs.SessionID{7} }},
	{"flags 1", func(_ *cfs.Command, op *cfs.Op) { op.Flags = 1 }},
	{"flags 2", func(_ *cfs.Command, op *cfs.Op) { op.Flags = 2 }},
	{"sets size", func(_ *cfs.Command, op *cfs.Op) { op.Mask = cfs.SetSize }},
	{"access time", func(_ *cfs.Command, op *cfs.Op) { op.Mask = cfs.SetRelatime }},
	{"access time and mode", func(_ *cfs.Command, op *cfs.Op) { op.Mask = cfs.SetRelatime | cfs.SetMode }},
	{"write-back", func(_ *cfs.Command, op *cfs.Op) { op.Attr.MtimeNS = 1 }},
	{"read lock", func(_ *cfs.Command, op *cfs.Op) { op.Lock.Type = cfs.LockRead }},
	{"write lock", func(_ *cfs.Command, op *cfs.Op) { op.Lock.Type = cfs.LockWrite }},
	{"write lock under a lease", func(_ *cfs.Command, op *cfs.Op) { op.Lock.Type, op.Flags = cfs.LockWrite, cfs.LockUnderLease }},
	{"replayed", func(c *cfs.Command, _ *cfs.Op) { c.Absence = 1 }},
	{"replayed, lease", func(c *cfs.Command, op *cfs.Op) { c.Absence, op.Lease = 1, true }},
	{"replayed, lease, no inode", func(c *cfs.Command, op *cfs.Op) { c.Absence, op.Lease, op.Ino = 1, true, 0 }},
	{"replayed, exclusive", func(c *cfs.Command, op *cfs.Op) { c.Absence, op.Exclusive = 1, true }},
	{"replayed, sets size", func(c *cfs.Command, op *cfs.Op) { c.Absence, op.Mask = 1, cfs.SetSize }},
}

// The inodes of a plain operation, and their names in the golden file.
const plainIno, plainDir, plainNewDir = 11, 12, 13

var inodeNames = map[cfs.Ino]string{0: "none", plainIno: "Ino", plainDir: "Dir", plainNewDir: "NewDir"}

// answers returns one line for each question that the package answers about an operation.
func answers(c *cfs.Command, op *cfs.Op) []string {
	verdicts := map[Verdict]string{Allow: "allow", Refuse: "refuse", Ignore: "ignore"}
	effects := map[NameEffect]string{KeepsNames: "keeps", AddsName: "adds", RemovesName: "removes", MovesName: "moves"}
	leased, ok := LeasedInode(op)
	if !ok {
		leased = 0
	}
	return []string{
		"read-only site: " + verdicts[OnReadOnlySite(op)],
		"read-only grant: " + verdicts[OnReadOnlyGrant(op)],
		"full disk: " + verdicts[OnFullDisk(op)],
		"fenced user: " + verdicts[OnFencedUser(op)],
		fmt.Sprint("level: ", LevelFor(op, cfs.LevelBase)),
		fmt.Sprint("leader's fields: ", HasLeaderFields(op)),
		fmt.Sprint("alone: ", MustBeAlone(op)),
		"names: " + effects[Names(op)],
		"claims lease of: " + inodeNames[leased],
		fmt.Sprint("keeps content: ", KeepsContent(op)),
		fmt.Sprint("replaces blindly: ", ReplacesBlindly(c, op)),
		fmt.Sprint("ends orphan: ", EndsOrphan(op)),
	}
}

func TestRules(t *testing.T) {
	var out bytes.Buffer
	out.WriteString("# Every answer for a plain operation of each kind, and after \"if\" those that a use changes.\n")
	for k := range allKinds {
		var roles []string
		for r := range cfs.MaxRole + 2 {
			if MayPropose(r, k) {
				roles = append(roles, r.String())
			}
		}
		plain := cfs.Op{Kind: k, Ino: plainIno, Dir: plainDir, NewDir: plainNewDir, Name: "a", NewName: "b"}
		if k == cfs.OpCreate {
			plain.Ino = 0 // Only a queued create has chosen its inode number.
		}
		usual := answers(&cfs.Command{}, &plain)
		fmt.Fprintf(&out, "\n%v\n  roles: %v\n  %s\n  %s\n", k, roles, strings.Join(usual[:7], "; "), strings.Join(usual[7:], "; "))
		for _, use := range uses {
			c, op := cfs.Command{}, plain
			use.set(&c, &op)
			var changed []string
			for i, answer := range answers(&c, &op) {
				if answer != usual[i] {
					changed = append(changed, answer)
				}
			}
			if len(changed) > 0 {
				fmt.Fprintf(&out, "  if %s -> %s\n", use.name, strings.Join(changed, "; "))
			}
		}
	}
	compareGolden(t, "testdata/rules.txt", out.Bytes())
}

// eachField sets each scalar below v in turn, and calls visit with its path.
func eachField(t *testing.T, v reflect.Value, path string, visit func(path string)) {
	defer v.SetZero()
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			eachField(t, v.Field(i), path+"."+v.Type().Field(i).Name, visit)
		}
		return
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fallthrough
	case reflect.Array:
		eachField(t, v.Index(0), path+"[]", visit)
		return
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
	visit(path)
}

// TestLevelsOfFields makes a new field of cfs.Op a new line of the golden file. If that line says
// level 1, a server of an older release would drop the field.
func TestLevelsOfFields(t *testing.T) {
	var out bytes.Buffer
	out.WriteString("# The level that each field of cfs.Op needs, and the kinds with which it needs a higher one.\n")
	var op cfs.Op
	visit := func(path string) {
		probe := op
		probe.Kind = cfs.OpReap
		usual := LevelFor(&probe, cfs.LevelBase)
		fmt.Fprintf(&out, "%s: %d", path, usual)
		for probe.Kind = range allKinds {
			if level := LevelFor(&probe, cfs.LevelBase); level != max(usual, probe.Kind.MinLevel()) {
				fmt.Fprintf(&out, ", %v %d", probe.Kind, level)
			}
		}
		out.WriteString("\n")
	}
	eachField(t, reflect.ValueOf(&op).Elem(), "Op", visit)

	// Some fields need a level only for certain values.
	op = cfs.Op{Ino: cfs.CreatedIno}
	visit("Op.Ino = CreatedIno")
	for r := range cfs.MaxRole + 1 {
		op = cfs.Op{Token: cfs.Token{Role: r}}
		visit("Op.Token.Role = " + r.String())
		op = cfs.Op{Enrolled: cfs.Enrolled{Role: r}}
		visit("Op.Enrolled.Role = " + r.String())
	}
	compareGolden(t, "testdata/levels.txt", out.Bytes())
}

// TestGeneratedRows keeps package cfs, which cannot import this one, in step with the table.
func TestGeneratedRows(t *testing.T) {
	var out bytes.Buffer
	out.WriteString("// Code generated by \"go test ./internal/ops -update\" from its table.go. DO NOT EDIT.\n\n")
	out.WriteString("package cfs\n\nvar opRules = [opKindEnd]opRule{\n")
	for k := range allKinds {
		r := rowOf(k)
		fmt.Fprintf(&out, "%d: {name: %q, proposer: %d, minLevel: %d, recalls: %#07b},\n", k, r.name, r.proposer, r.level, r.recalls)
	}
	out.WriteString("}\n")
	source, err := format.Source(out.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	compareGolden(t, "../../cfs/oprows.go", source)
}
