package main

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/cfs/internal/doctor"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
)

// doctorTimeout is how long "cfs doctor" waits for a mount.
const doctorTimeout = 10 * time.Second

// newDoctorCmd returns "cfs doctor".
func newDoctorCmd() *cobra.Command {
	var asJSON bool
	var id clientcmd.Identity
	cmd := &cobra.Command{
		Use:   "doctor [MOUNTPOINT]",
		Short: "show the fast paths of this host and a mount, and how to turn on missing ones",
		Long: `Shows which fast paths this host offers: FUSE over io_uring, passthrough, io_uring for
devices, SIMD and huge pages. With MOUNTPOINT, or any readable directory below it, also shows
which ones that mount uses, and which interfaces its data takes. Says how to turn on each missing
one.

Changes nothing. Only root can ask the kernel for its FUSE features; others see them as unknown.
A missing fast path does not affect the exit status.`,
		Example: "  cfs doctor\n  cfs doctor /mnt/cfs --json",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var path string
			if len(args) > 0 {
				if path = args[0]; path == "" {
					return cli.Usage("MOUNTPOINT", "must not be empty")
				}
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), doctorTimeout)
			defer cancel()
			r, err := doctor.Examine(ctx, path)
			if err != nil {
				return err
			}
			if path != "" {
				r.CheckNetwork(ctx, &id)
			}
			return cli.NewOutput(cmd, asJSON).Print(r, func(w io.Writer) error {
				if err := printChecks(w, r.Host, "host: Linux "+r.Kernel); err != nil || path == "" {
					return err
				}
				return printChecks(w, r.Mount, "", "mount: "+r.Mountpoint)
			})
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON")
	id.Add(cmd.Flags())
	return cmd
}

// printChecks prints the heading's lines and a table, with any advice below its check.
func printChecks(w io.Writer, checks []doctor.Check, heading ...string) error {
	if err := cli.PrintLines(w, heading...); err != nil {
		return err
	}
	t := cli.NewTable(w, "FAST PATH", "STATE", "DETAIL")
	for _, c := range checks {
		t.Row(c.Name, c.State, c.Detail)
		if c.Advice != "" {
			t.Row("", "", "-> "+c.Advice)
		}
	}
	return t.Flush()
}
