package backup

import (
	"fmt"
	"strconv"
	"strings"
)

// FileRecord describes a cluster's last complete backup of file data. "cfs backup create" stores it
// in the attribute cfs.XattrFileBackup. The zero value means that there is none.
type FileRecord struct {
	CreatedNS int64 // the time of the snapshot that was copied
	Path      string
}

// Encode returns the time in decimal, a space, and the path.
func (r FileRecord) Encode() []byte { return fmt.Appendf(nil, "%d %s", r.CreatedNS, r.Path) }

// DecodeFileRecord reverses Encode. It returns the zero record for a missing or invalid value.
func DecodeFileRecord(value []byte) FileRecord {
	digits, path, _ := strings.Cut(string(value), " ")
	ns, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || ns <= 0 || !strings.HasPrefix(path, "/") {
		return FileRecord{}
	}
	return FileRecord{ns, path}
}
