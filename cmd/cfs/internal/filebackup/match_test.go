package filebackup

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

func TestLostFileRelation(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*lostFile, *Backup)
		want   relation
	}{
		"untouched":       {func(*lostFile, *Backup) {}, unchanged},
		"moved":           {func(f *lostFile, _ *Backup) { f.Paths[0], f.Attr.CtimeNS = "/elsewhere", 50 }, unchanged},
		"mtime was reset": {func(f *lostFile, _ *Backup) { f.Attr.CtimeNS, f.Attr.ContentGen = 50, 101 }, changed},
		"no log index":    {func(f *lostFile, b *Backup) { f.Attr.CtimeNS, b.logIndex = 50, 0 }, changed},
		"appended":        {func(f *lostFile, _ *Backup) { f.Attr.Size++ }, changed},
		"new inode":       {func(f *lostFile, _ *Backup) { f.Attr.Ino++ }, replaced},
		"reused number":   {func(f *lostFile, _ *Backup) { f.Attr.BtimeNS, f.Attr.CtimeNS = 50, 50 }, replaced},
		"other cluster":   {func(f *lostFile, b *Backup) { f.Attr.CtimeNS, b.Identity = 50, "other" }, replaced},
		"new owner":       {func(f *lostFile, _ *Backup) { f.Attr.UID++ }, otherOwner},
		"outside":         {func(f *lostFile, _ *Backup) { f.Paths[0], f.Attr.Ino = "/data/index", 8 }, notInBackup},
	} {
		f := &lostFile{}
		f.Paths = []string{"/home/data/index"}
		f.Attr = cfs.Attr{Ino: 7, UID: 1000, Size: 9, BtimeNS: 10, MtimeNS: 20, CtimeNS: 30, Gen: 200, ContentGen: 100}
		b := &Backup{Identity: "this", Path: "/home", logIndex: 100, started: time.Unix(0, 40)}
		c.change(f, b)
		newMatcher(b, "this", []*lostFile{f}).visit(&restic.File{
			Path: "/files/data/index", Inode: 7, UID: 1000, Size: 9, Mtime: time.Unix(0, 20), Ctime: time.Unix(0, 30),
		})
		if got := f.relation("this"); got != c.want {
			t.Errorf("%s: got relation %d, want %d", name, got, c.want)
		}
	}
}
