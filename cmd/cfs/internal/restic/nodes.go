package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"time"
)

// File describes one name of a regular file in a snapshot.
type File struct {
	Path  string      `json:"path"` // absolute, in the form that JSONName returns
	Inode uint64      `json:"inode"`
	UID   uint32      `json:"uid"`
	GID   uint32      `json:"gid"`
	Mode  fs.FileMode `json:"mode"`
	Size  uint64      `json:"size"`
	Mtime time.Time   `json:"mtime"`
	Ctime time.Time   `json:"ctime"`
}

// JSONName returns a name as restic reports it: each byte that is not valid UTF-8 becomes U+FFFD.
func JSONName(name string) string { return string([]rune(name)) }

// EachFile calls visit for each regular file in a snapshot, directory by directory.
func (r *Repository) EachFile(ctx context.Context, id string, visit func(*File)) error {
	var invalid error
	err := r.run(ctx, "", func(line []byte) {
		var node struct {
			File
			Type string `json:"type"`
		}
		if line[0] != '{' {
			return
		}
		if err := json.Unmarshal(line, &node); err != nil {
			invalid = fmt.Errorf("invalid output of restic ls: %w", err)
		} else if node.Type == "file" {
			visit(&node.File)
		}
	}, "ls", "--json", "--no-lock", id)
	if err != nil {
		return err
	}
	return invalid
}
