package tidy

import (
	"slices"
	"testing"
)

func TestCommandsWithoutTestCode(t *testing.T) {
	sources := map[string][]byte{}
	for path, target := range map[string]string{
		"cmd/a/main.go":      "internal/sim",
		"cmd/b/main.go":      "node",
		"cmd/b/main_test.go": "internal/testkit",
		"node/node.go":       "internal/testkit/testcluster",
		"node/nodetest/a.go": "internal/testkit",
	} {
		sources[path] = []byte(`package p; import "` + Module + "/" + target + `"`)
	}
	tree, err := Parse(sources)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, v := range commandsWithoutTestCode(tree) {
		got = append(got, v.Path)
	}
	if want := []string{"cmd/a/main.go", "node/node.go"}; !slices.Equal(got, want) {
		t.Errorf("got violations in %v, want %v", got, want)
	}
}
