package scope

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestTreeLeadsOnlyToTheVolumes(t *testing.T) {
	g := &cfs.Grant{Volumes: []cfs.GrantVolume{
		{Root: 10, Path: "/a/b/nested", Mode: cfs.GrantReadWrite}, {Root: 11, Path: "/a/b", Mode: cfs.GrantReadOnly},
		{Root: 12, Path: "/a/c/d", Mode: cfs.GrantReadWrite}, {Root: 13, Path: "/lost", Mode: cfs.GrantNone},
	}}
	tree := NewTree(g)
	var got []string
	var walk func(cfs.Ino, string)
	walk = func(dir cfs.Ino, path string) {
		a, _ := tree.Query(t.Context(), &cfs.Query{Kind: cfs.QueryReadDir, Dir: dir}, func(context.Context, *cfs.Query) (*cfs.Answer, error) {
			got = append(got, fmt.Sprintf("%s=%d", path, dir))
			return &cfs.Answer{}, nil
		})
		for _, e := range a.Entries {
			walk(e.Ino, path+"/"+e.Name)
		}
	}
	if walk(cfs.RootIno, ""); !slices.Equal(got, []string{"/a/b=11", "/a/c/d=12"}) {
		t.Errorf("the leader was asked for %q", got)
	}
	// mkdir -p needs EEXIST.
	for name, want := range map[string]cfs.Kind{"a": cfs.Exists, "lost": cfs.ReadOnly} {
		if err := tree.Check([]cfs.Op{{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: name}}); cfs.KindOf(err) != want {
			t.Errorf("create %s: got %v, want %v", name, err, want)
		}
	}
}
