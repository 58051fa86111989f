package main

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/cfs-perf/internal/figures"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/perf"
)

// recordFlags holds the flags with which "cfs-perf peers" records a run.
type recordFlags struct {
	path         string
	commit       string
	label        string
	descriptions []string
}

func (f *recordFlags) add(fl *pflag.FlagSet) {
	fl.StringVar(&f.path, "record", "", "save the results with the commit, machine and settings in `FILE`, for \"cfs-perf tables\"")
	fl.StringVar(&f.commit, "commit", version.String(), "commit of the measured ClaudeFS, for --record")
	fl.StringVar(&f.label, "label", "", "name of the record, for a page that shows several, for --record")
	fl.StringArrayVar(&f.descriptions, "describe", nil, "`NAME=TITLE[:SETUP]` gives a file system's column title and configuration, for --record (repeatable)")
}

// benchPeers is perf.BenchPeers, and also saves a record if the flags ask for one.
func (f *recordFlags) benchPeers(ctx context.Context, cfg perf.PeersConfig) (*perf.Report, error) {
	if f.path == "" {
		if len(f.descriptions) > 0 {
			return nil, cli.Usage("--describe", "requires --record")
		}
		if f.label != "" {
			return nil, cli.Usage("--label", "requires --record")
		}
		return perf.BenchPeers(ctx, cfg)
	}
	record, err := figures.NewRecord(cfg, f.commit)
	if err != nil {
		return nil, err
	}
	record.Label = f.label
	for _, description := range f.descriptions {
		name, text, _ := strings.Cut(description, "=")
		title, setup, _ := strings.Cut(text, ":")
		i := slices.IndexFunc(record.Systems, func(s figures.System) bool { return s.Name == name })
		if i < 0 || title == "" {
			return nil, cli.Usage("--describe", "invalid value %q: want NAME=TITLE[:SETUP] with the name of a directory argument", description)
		}
		record.Systems[i].Title, record.Systems[i].Setup = title, strings.TrimSpace(setup)
	}
	// The file is created first, so that a wrong path does not waste a long run.
	err = intoFile(f.path, func(w io.Writer) (err error) {
		if record.Report, err = perf.BenchPeers(ctx, cfg); err != nil {
			return err
		}
		return cli.PrintJSON(w, record)
	})
	return record.Report, err
}
