package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// singleValue is the value of a flag that keeps only the last of its texts.
type singleValue struct {
	pflag.Value
	last       *string
	overridden bool // an earlier text differed
}

// Set passes text on.
func (v *singleValue) Set(text string) error {
	if v.last != nil && *v.last != text {
		v.overridden = true
	}
	v.last = &text
	return v.Value.Set(text)
}

// accumulates reports whether each use of a flag adds to its value.
func accumulates(f *pflag.Flag) bool {
	kind := f.Value.Type()
	return kind == "stringArray" || kind == "export" || strings.HasSuffix(kind, "Slice")
}

// warnOfRepeatedFlags makes cmd and its subcommands warn of each flag that takes one value, and has
// several on the command line.
func warnOfRepeatedFlags(cmd *cobra.Command, stderr io.Writer) {
	watch := func(f *pflag.Flag) {
		_, done := f.Value.(*singleValue)
		if !done && !accumulates(f) && f.Value.Type() != "bool" {
			f.Value = &singleValue{Value: f.Value}
		}
	}
	cmd.Flags().VisitAll(watch)
	cmd.PersistentFlags().VisitAll(watch)
	next := cmd.PreRunE
	cmd.PreRunE = func(c *cobra.Command, args []string) error {
		c.Flags().Visit(func(f *pflag.Flag) {
			// The values stay out of the message, because they may be secrets.
			if v, ok := f.Value.(*singleValue); ok && v.overridden {
				fmt.Fprintf(stderr, "warning: --%s takes one value, so only the last one counts\n", f.Name)
			}
		})
		return next(c, args)
	}
	for _, child := range cmd.Commands() {
		warnOfRepeatedFlags(child, stderr)
	}
}
