package main

import (
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/cfs-perf/internal/figures"
)

// maxPageBytes is far more than any page of a manual has.
const maxPageBytes = 4 << 20

func tablesCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "tables RECORD PAGE...",
		Short: "generate the tables in Markdown pages from a recorded run",
		Long: `Reads a record of "cfs-perf peers --record". In each page, it replaces the text between
<!-- figures: NAME --> and <!-- end of figures -->. NAME is one of:

  setup      the commit, the machine, the settings and the file systems
  one-mount  the workloads on a single mount
  jobs       the jobs on several mounts
  summary    how often the first file system leads, ties and loses, with the largest differences
  losses     for each other shared file system, the workloads in which it beats the first
  ratios     every workload, with the speed of each file system as a ratio to the first
  disk       every workload, with the bytes that the disks read and wrote during one run

A lead or a loss counts only if the rounds do not overlap.
A record with --label LABEL replaces only regions that begin with <!-- figures of LABEL: NAME -->.`,
		Example: "  cfs-perf tables run.json report.md",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer f.Close()
			record, err := figures.ReadRecord(f)
			if err != nil {
				return fmt.Errorf("read %s: %w", args[0], err)
			}
			for _, path := range args[1:] {
				if err := updatePage(record, path); err != nil {
					return fmt.Errorf("update %s: %w", path, err)
				}
			}
			return nil
		},
	}
}

func updatePage(record *figures.Record, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	page, err := io.ReadAll(io.LimitReader(f, maxPageBytes+1))
	if err != nil {
		return err
	}
	if len(page) > maxPageBytes {
		return fmt.Errorf("the page exceeds %d bytes", maxPageBytes)
	}
	text, err := record.Update(string(page))
	if err != nil {
		return err
	}
	return intoFile(path, func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}
