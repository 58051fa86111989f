package deleted

import (
	"path"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/index"
)

// The values of Record.Event.
const (
	Removed  = "removed"
	Replaced = "replaced" // by the rename of another file
	Renamed  = "renamed"
)

// otherSite is the client of a change that was replicated. Its user is unknown.
const otherSite = "the other site"

// row is a stored record. Paths are index.Text.
type row struct {
	Time      int64   `parquet:"time,timestamp(nanosecond:local)"`
	Index     uint64  `parquet:"log_index,delta"`
	Event     string  `parquet:"event,dict"`
	Path      string  `parquet:"path"`
	PathBytes []byte  `parquet:"path_bytes,plain"` // only if it differs from Path
	NewPath   string  `parquet:"new_path"`
	Type      string  `parquet:"type,dict"`
	Ino       uint64  `parquet:"ino,delta"`
	Btime     int64   `parquet:"btime,timestamp(nanosecond:local)"` // 0 if it is unknown
	UID       *uint32 `parquet:"uid,optional"`
	Client    string  `parquet:"client,dict"`
	Dir       uint64  `parquet:"dir,delta"` // that had the name; 0 in the files of release 0.5.0
}

func (r *row) setPath(name string) {
	if r.Path, r.PathBytes = index.Text(name), nil; r.Path != name {
		r.PathBytes = []byte(name)
	}
}

func (r *row) rawPath() string {
	if len(r.PathBytes) > 0 {
		return string(r.PathBytes)
	}
	return r.Path
}

// rowsOf returns the records of a change, or none if the journal lacks its path.
func rowsOf(c *cfs.Change) []row {
	if c.DirPath == "" || c.Kind == cfs.OpRename && c.NewDirPath == "" {
		return nil
	}
	r := row{
		Time: c.TimeNS, Index: c.Index, Event: Removed, Type: index.TypeName(c.Attr.Mode), Ino: uint64(c.Ino), Btime: c.Attr.BtimeNS,
		UID: &c.UID, Client: index.Text(c.Client), Dir: uint64(c.Dir),
	}
	if strings.HasPrefix(c.Client, cfs.ReplicatorName) {
		r.UID, r.Client = nil, otherSite
	}
	r.setPath(path.Join(c.DirPath, c.Name))
	if c.Kind != cfs.OpRename {
		return []row{r}
	}
	target := path.Join(c.NewDirPath, c.NewName)
	r.Event, r.NewPath = Renamed, index.Text(target)
	if c.Other == 0 || c.Other == c.Ino {
		return []row{r}
	}
	// The journal has no attributes of the other inode. Only a directory can replace a directory.
	other := r
	other.Event, other.NewPath, other.Ino, other.Btime = Replaced, "", uint64(c.Other), 0
	other.setPath(target)
	other.Dir = uint64(c.NewDir)
	if c.Flags == cfs.RenameExchange {
		other.Event, other.NewPath, other.Type = Renamed, r.Path, ""
	} else if !c.Attr.IsDir() {
		other.Type = ""
	}
	return []row{r, other}
}
