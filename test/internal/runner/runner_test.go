package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// inModule changes to a new module that has a test file with the given text in each directory.
func inModule(t *testing.T, tests map[string]string) {
	t.Helper()
	files := fstest.MapFS{"go.mod": {Data: []byte("module " + strings.TrimSuffix(modulePrefix, "/"))}}
	for dir, text := range tests {
		files[dir+"/a_test.go"] = &fstest.MapFile{Data: []byte(`package p; import "testing"; ` + text)}
	}
	t.Chdir(t.TempDir())
	if err := os.CopyFS(".", files); err != nil {
		t.Fatal(err)
	}
}

func TestEveryKindOfResultIsReported(t *testing.T) {
	inModule(t, map[string]string{
		"mixed": `func TestPass(t *testing.T) { t.Log("hidden"); t.Run("sub", func(t *testing.T) { t.Skip("no disk") }) }
			func TestSkip(t *testing.T) { t.Log("hidden"); t.Skip("needs root") }
			func TestFail(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Error("wrong sum") }) }`,
		"crash":  `func TestCrash(t *testing.T) { go panic("boom"); select {} }`,
		"broken": `func TestBroken(t *testing.T) { missing() }`,
	})
	var out strings.Builder
	if err := run(options{goCommand: "go", packages: "./...", jobs: 2}, []string{"units"}, newReport(&out)); err != nil {
		t.Fatal(err)
	}
	got := out.String()
	for _, want := range []string{
		"  mixed TestFail\n      a_test.go:3: wrong sum\n", "panic: boom", "undefined: missing", "  crash TestCrash\n",
		"needs root\n      mixed TestSkip\n", "no disk\n      mixed TestPass/sub\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the output lacks %q:\n%s", want, got)
		}
	}
	if strings.Contains(got, "hidden") || !strings.HasSuffix(got, "\n1 passed, 3 failed, 1 skipped\n") {
		t.Errorf("wrong output:\n%s", got)
	}
}

func TestSuitesFollowTheSources(t *testing.T) {
	inModule(t, map[string]string{
		"pure":       `func TestA(t *testing.T) { testkit.Long(t) }`,
		"goroutine":  `func f() { go f() }`,
		"locks":      `import "sync/atomic"`,
		"sdk":        `import ("sync"; "github.com/aws/sdk")`,
		"test/mount": `import ("sync"; "` + modulePrefix + `test/internal/harness"); func TestB(t *testing.T) { testkit.Long(t) }`,
	})
	packages, err := loadPackages("go", []string{"./..."})
	if err != nil {
		t.Fatal(err)
	}
	for suite, want := range map[string][]string{
		"units":     {"goroutine", "locks", "pure", "sdk"},
		"clusters":  {"test/mount"},
		"long":      {"test/mount", "pure"},
		"race":      {"goroutine", "locks"},
		"race-slow": {"sdk"},
		"unknown":   nil,
	} {
		batches, err := plan(suite, packages, options{})
		var got []string
		for _, b := range batches {
			for _, p := range b.packages {
				got = append(got, strings.TrimPrefix(p.ImportPath, modulePrefix))
			}
		}
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("suite %s has %v (error %v), want %v", suite, got, err, want)
		}
	}
}

func TestLongInAHelperIsRefused(t *testing.T) {
	inModule(t, map[string]string{"a": `func helper(t *testing.T) { testkit.Long(t) }`})
	if _, err := loadPackages("go", []string{"./..."}); err == nil || !strings.Contains(err.Error(), "a_test.go:1") {
		t.Errorf("got %v, want an error with the position of the call", err)
	}
}
