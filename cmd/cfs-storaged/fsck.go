package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
)

func fsckCommand() *cobra.Command {
	var asJSON, quick bool
	var most int
	cmd := &cobra.Command{
		Use:   "fsck DEVICE",
		Short: "check an unused device without changing it",
		Long: `Reads a whole device and verifies the checksums of its records. It also checks the records
against the superblocks, the device state, and each segment's headers, bitmap and footer.
DEVICE is a file, a block device or an NVMe character device (/dev/ngXnY) that no server has open.

The normal traces of a crash are reported as harmless. Damage to one of two redundant copies is a
problem, and is marked as possible after a power cut.

The exit status is 0 for a clean device, 1 for problems or a failure, and 2 for a usage error.`,
		Example: "  cfs-storaged fsck /dev/nvme0n1\n  cfs-storaged fsck --quick --json /var/lib/cfs/disk0",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			opt := nvme.CheckOptions{Quick: quick, MaxProblems: most}
			if most < 1 {
				return cli.Usage("--problems", "%d is too small, want at least 1", most)
			}
			progress := cli.NewProgress(cmd.ErrOrStderr())
			opt.Progress = func(done, all int) {
				progress.Show("%d of %d segments, %s", done, all, units.Percent(uint64(done), uint64(all)))
			}
			report, err := fsck(cmd.Context(), args[0], opt)
			progress.Clear()
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			if asJSON {
				err = cli.PrintJSON(out, report)
			} else {
				err = printReport(out, report)
			}
			switch {
			case err != nil:
			case !report.Clean():
				err = cfs.Errorf(report.Path, cfs.Corrupt, "%s", units.Count(report.Found, "problem"))
			case report.StartError != "":
				err = cfs.Errorf(report.Path, cfs.Invalid, "a server cannot open the device: %s", report.StartError)
			}
			return err
		},
	}
	fl := cmd.Flags()
	fl.BoolVar(&asJSON, "json", false, "print the full report as JSON, including every segment")
	fl.BoolVar(&quick, "quick", false, "skip payloads, except the last ones, which a crash may have torn")
	fl.IntVar(&most, "problems", 100, "maximum number of problems to list; all are counted")
	return cmd
}

// fsck opens a device and checks it.
func fsck(ctx context.Context, path string, opt nvme.CheckOptions) (report *nvme.CheckReport, err error) {
	dev, err := nvme.OpenDisk(path, iopath.RingConfig{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, dev.Close()) }()
	return nvme.Check(ctx, dev, opt)
}

// printReport prints what a person wants to know.
func printReport(out io.Writer, r *nvme.CheckReport) error {
	fmt.Fprintf(out, "device %s of cluster %s, UUID %s: %s in %d segments of %s\n", r.Device, r.ClusterID, r.UUID,
		units.Format(r.SizeBytes), len(r.Segments), units.Format(r.SegmentBytes))
	fmt.Fprintf(out, "cluster identity: %s\n", cmp.Or(r.ClusterIdentity, "not bound"))
	fmt.Fprintf(out, "position in the delete feed: %d\n\n", r.FeedPosition)
	segments := cli.NewTable(out, "SEGMENTS", "NUMBER", "RECORDS", "LIVE", "LIVE BYTES")
	for _, state := range []nvme.SegmentState{nvme.SegmentUnused, nvme.SegmentFree, nvme.SegmentOpen, nvme.SegmentSealed} {
		var sum nvme.SegmentReport
		n := 0
		for _, s := range r.Segments {
			if s.State == state {
				n, sum.Records, sum.Live, sum.LiveBytes = n+1, sum.Records+s.Records, sum.Live+s.Live, sum.LiveBytes+s.LiveBytes
			}
		}
		segments.Row(state, n, sum.Records, sum.Live, units.Format(sum.LiveBytes))
	}
	segments.Row("all", len(r.Segments), r.Records, r.Live, units.Format(r.LiveBytes))
	if err := segments.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(out, "\npayload bytes verified: %s\n", units.Format(r.VerifiedBytes))
	if r.StartError != "" {
		fmt.Fprintf(out, "a server cannot open the device: %s\n", r.StartError)
	} else {
		fmt.Fprintf(out, "records that a server would load: %d\n", r.StartRecords)
	}
	printCrash(out, r)
	return printProblems(out, r)
}

// printCrash prints what a crash has left.
func printCrash(out io.Writer, r *nvme.CheckReport) {
	for _, c := range []struct {
		n    int
		what string
	}{
		{r.Torn, "records torn before they were acknowledged"},
		{r.TornHeaders, "batch headers torn before their records were acknowledged"},
		{r.Gaps, "gaps left by unacknowledged batches"},
		{r.Copies, "duplicate records from an interrupted move or a replacement"},
		{r.HalfHeaders, "segments whose header copies differ after an interrupted open or seal"},
		{r.Omitted, "records that only a footer marks as deleted or failed"},
	} {
		if c.n > 0 {
			fmt.Fprintf(out, "harmless: %d %s\n", c.n, c.what)
		}
	}
}

// printProblems prints the problems.
func printProblems(out io.Writer, r *nvme.CheckReport) error {
	if r.Clean() {
		_, err := fmt.Fprintln(out, "\nno problems")
		return err
	}
	fmt.Fprintf(out, "\n%d problems, of which a power cut could explain %d\n", r.Found, r.Found-r.Unexplained)
	table := cli.NewTable(out, "PROBLEM", "SEGMENT", "OFFSET", "KEY", "DETAIL")
	for _, p := range r.Problems {
		segment, key, text := fmt.Sprint(p.Segment), p.Key, p.Text
		if p.Segment < 0 {
			segment = "-"
		}
		if key == "" {
			key = "-"
		}
		if p.Crash {
			text += " (possible after a power cut)"
		}
		table.Row(p.Kind, segment, p.Offset, key, text)
	}
	if rest := r.Found - len(r.Problems); rest > 0 {
		table.Row("...", "", "", "", fmt.Sprintf("and %d more", rest))
	}
	return table.Flush()
}
