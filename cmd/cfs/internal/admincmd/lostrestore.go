package admincmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/filebackup"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const lostRestoreHelp = `

--lost restores the files that "cfs admin lost" lists, each at its own path, and changes nothing
else. With it, "latest" is this cluster's newest backup of each directory, and --include and
--files-from select among the lost files by their present paths. A file is skipped if the backup
lacks it, or if it has changed, been replaced or had another owner since. The exit status is then 1.

--changed also takes changed and replaced files back to the backup, and keeps their readable data
beside them as NAME.partial-NUMBER. Their lost data is then gone even if the drives return.`

// restoreLost runs "cfs backup restore --lost".
func (r *adminRun) restoreLost(job *filebackup.Job, opt filebackup.LostOptions) error {
	result, err := job.RestoreLost(r.ctx, r.args[1], opt)
	if result == nil {
		return err
	}
	lost := result.Lost
	var ids []string
	for _, id := range lost.Backups {
		ids = append(ids, fmt.Sprintf("%.8s", id))
	}
	text := fmt.Sprintf("Restored %d of %s (%s) from backup %s.", lost.Restored, units.Count(lost.Files, "lost file"), units.Format(lost.Bytes), strings.Join(ids, ", "))
	err = errors.Join(err, r.printRestored(result, text, result.Report))
	for i := 0; i < len(lost.Saved) && !r.JSON; i++ {
		if printErr := cli.PrintLines(r.Stdout, fmt.Sprintf("Saved the readable data as %q.", lost.Saved[i])); printErr != nil {
			return errors.Join(err, printErr)
		}
	}
	if err != nil || lost.Restored == lost.Files {
		return err
	}
	remedy := `bring back the missing drives, or try another backup from "cfs backup list"`
	if lost.Changed > 0 {
		remedy = "the missing drives may have newer data than the backup; if they cannot return, see --changed in the help"
	}
	return cfs.Errorf("", cfs.IO, "did not restore %s: %s", units.Count(lost.Files-lost.Restored, "lost file"), remedy)
}
