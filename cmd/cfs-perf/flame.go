package main

import (
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/perf"
)

func flameCommand() *cobra.Command {
	var cfg perf.FlameConfig
	var duration time.Duration
	var path string
	cmd := &cobra.Command{
		Use:   "flame",
		Short: "draw a flame graph of ClaudeFS processes",
		Long: `Samples the stacks of the processes 1,000 times per second, or with --offcpu records where
they wait. Writes a flame graph of Go and kernel functions as SVG or HTML. Requires root,
but no other tools, and works with stripped binaries.`,
		Example: "  cfs-perf flame -o flame.html\n  cfs-perf flame --pid 4711 --offcpu --duration 30s -o waits.svg",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			write := (*perf.Flame).WriteSVG
			switch filepath.Ext(path) {
			case ".svg":
			case ".html":
				write = (*perf.Flame).WriteHTML
			default:
				return cli.Usage("-o", "invalid file name %q: must end in .svg or .html", path)
			}
			if duration <= 0 {
				return cli.Usage("--duration", "must be positive")
			}
			return intoFile(path, func(w io.Writer) error {
				recorder, err := perf.StartFlame(cfg)
				if err != nil {
					return err
				}
				select {
				case <-time.After(duration):
				case <-cmd.Context().Done(): // what there is until then
				}
				flame, err := recorder.Stop()
				if err != nil {
					return err
				}
				return write(flame, w)
			})
		},
	}
	fl := cmd.Flags()
	fl.IntSliceVar(&cfg.PIDs, "pid", nil, "processes")
	fl.Bool("cluster", true, "profile all cfs and cfs-storaged processes, unless --pid is given")
	fl.BoolVar(&cfg.OffCPU, "offcpu", false, "profile waiting time instead of CPU time")
	fl.DurationVar(&duration, "duration", 10*time.Second, "how long to record")
	fl.StringVarP(&path, "output", "o", "", "output file (.svg or .html)")
	cmd.MarkFlagsMutuallyExclusive("pid", "cluster")
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("output")
	return cmd
}

// intoFile lets write fill a file beside path, which then takes its place. That path cannot be
// written is known before write begins its work.
func intoFile(path string, write func(io.Writer) error) (err error) {
	op := "write " + path
	if st, err := os.Stat(path); err == nil && st.IsDir() {
		return cfs.E(op, cfs.IsDir, nil)
	}
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-")
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := write(f); err != nil {
		return err
	}
	err = f.Chmod(0o644)
	if err == nil {
		err = f.Close()
	}
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	return nil
}
