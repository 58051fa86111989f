package admincmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/cfs/internal/pathlist"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

const lostHelp = `List the lost files: those with data that has too few shards on devices that have neither failed
nor are out. Data on devices that are only down is not lost. If the devices return, so does the data.

Each live file has a line with each of its paths. All other lines start with "#", so the output is
the input of "cfs backup restore --files-from". They give the lost byte ranges, and the losses in
snapshots. A path with unusual characters is quoted as in Go.`

// maxShownRanges bounds the ranges of a file in the text output.
const maxShownRanges = 8

// lostCommand returns "cfs admin lost".
func (f *adminFlags) lostCommand() *cobra.Command {
	cmd := f.command("lost", "list the lost files, to restore or delete them", 0, func(r *adminRun) error {
		if !r.JSON {
			return printLost(r.Stdout, r.Lost(r.ctx))
		}
		files := []admin.LostFile{}
		for f, err := range r.Lost(r.ctx) {
			if err != nil {
				return err
			}
			files = append(files, f)
		}
		return cli.PrintJSON(r.Stdout, map[string]any{"files": files})
	})
	cmd.Long = lostHelp
	return cmd
}

// printLost prints the files as they are found, because there may be millions.
func printLost(stdout io.Writer, files iter.Seq2[admin.LostFile, error]) error {
	w := bufio.NewWriter(stdout) // Flush returns the first error.
	live, saved, snapshot := 0, 0, ""
	for f, err := range files {
		if err != nil {
			return errors.Join(err, w.Flush())
		}
		prefix := ""
		if f.Snapshot == "" {
			live++
		} else {
			saved, prefix = saved+1, "# "
		}
		if f.Snapshot != snapshot {
			snapshot = f.Snapshot
			fmt.Fprintf(w, "\n# In the snapshot %s:\n", printable.Quote(snapshot))
		}
		for _, path := range f.Paths {
			fmt.Fprintln(w, prefix+pathlist.Format(path))
		}
		fmt.Fprintln(w, "#   "+describeRanges(&f))
	}
	fmt.Fprintf(w, "# Lost: %s, and %s in snapshots.\n", units.Count(live, "live file"), units.Count(saved, "file"))
	return w.Flush()
}

func describeRanges(f *admin.LostFile) string {
	var bytes uint64
	var shown []string
	for i, r := range f.Ranges {
		if bytes += r.Length; i < maxShownRanges {
			shown = append(shown, fmt.Sprintf("%d-%d", r.Offset, r.Offset+r.Length-1))
		}
	}
	if more := len(f.Ranges) - len(shown); more > 0 {
		shown = append(shown, units.Count(more, "more range"))
	}
	return fmt.Sprintf("%s of %s: bytes %s", units.Format(bytes), units.Format(f.Size), strings.Join(shown, ", "))
}
