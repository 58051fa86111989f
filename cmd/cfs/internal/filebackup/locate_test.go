package filebackup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

func TestLocateCopiesWithNamesThatAreNotUTF8(t *testing.T) {
	top := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(os.MkdirAll(top+"/id/files/\xe4", 0o755))
	check(os.MkdirAll(top+"/id/files/\xe5", 0o755))
	for i, name := range []string{"\xe4/\xf6", "\xe4/\xf7", "\xe5/\xf6", "twin\xfe", "plain"} {
		check(os.WriteFile(filepath.Join(top, "id/files", name), make([]byte, i), 0o644))
	}
	// A link has the same attributes, as two files that were created together can.
	check(os.Link(top+"/id/files/twin\xfe", top+"/id/files/twin\xff"))
	root, err := os.OpenRoot(top)
	check(err)
	defer root.Close()

	for name, c := range map[string]struct {
		copied, live       string
		sameInode, renamed bool
		want               string
	}{
		"plain":                {"plain", "/other", true, true, "id/files/plain"},
		"like its directory":   {"\xe4/\xf6", "/\xe4/\xf6", true, false, "id/files/\xe4/\xf6"},
		"renamed":              {"\xe4/\xf7", "/other", true, true, "id/files/\xe4/\xf7"},
		"directory renamed":    {"\xe5/\xf6", "/other/\xf6", true, false, "id/files/\xe5/\xf6"},
		"replaced":             {"\xe4/\xf6", "/\xe4/\xf6", false, true, "id/files/\xe4/\xf6"},
		"only a similar name":  {"\xe4/\xf6", "/\xe4/\xf8", false, true, ""},
		"twin":                 {"twin\xff", "/twin\xff", true, false, "id/files/twin\xff"},
		"twins were exchanged": {"twin\xff", "/twin\xfe", true, true, ""},
	} {
		info, err := root.Lstat("id/files/" + c.copied)
		check(err)
		key := keyOf("/files/"+c.copied, info)
		f := &lostFile{backup: &Backup{ID: "id", Path: "/"}, sameInode: c.sameInode, copy: &restic.File{
			Path: key.listedPath, UID: key.uid, Size: key.size, Mtime: time.Unix(0, key.mtimeNS), Ctime: time.Unix(0, key.ctimeNS),
		}}
		f.Paths, f.Attr.CtimeNS = []string{c.live}, key.ctimeNS
		if c.renamed {
			f.Attr.CtimeNS++
		}
		locateCopies(t.Context(), root, []*lostFile{f}, func(text string) { t.Error(text) })
		if f.copyPath != c.want {
			t.Errorf("%s: got %q, want %q", name, f.copyPath, c.want)
		}
	}
}
