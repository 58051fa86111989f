package admincmd

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// purgeExclusions finds the patterns that are probably mistyped, because the files that they were
// meant to protect would be removed.
type purgeExclusions struct {
	cluster  *admin.Client
	dir      string
	patterns exclude.List
	removes  bool
}

// verify implements admin.PurgeOptions.Verify.
func (v purgeExclusions) verify(ctx context.Context) error {
	for _, x := range v.patterns {
		if len(x.Globs) == 0 {
			return cli.Usage("--exclude", "%q is not below %q: give a path in the cluster, or one that starts with ./", x.Text, v.dir)
		}
	}
	if !v.removes {
		return nil
	}
	if err := v.verifyMatches(ctx); err != nil {
		return err
	}
	return v.verifyPaths(ctx)
}

// verifyPaths requires that each pattern's path exists, up to its first wildcard, and is not a
// symbolic link.
func (v purgeExclusions) verifyPaths(ctx context.Context) error {
	for _, x := range v.patterns {
		named := path.Join(v.dir, x.FixedPrefix())
		a, err := v.cluster.Lookup(ctx, named)
		if err == nil && a.Mode&cfs.ModeType == cfs.ModeSymlink {
			err = cfs.Errorf("", cfs.NotDir, "%q is a symbolic link: give the path of its target", named)
		}
		if errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) {
			return cli.Usage("--exclude", "not deleting, because %q protects nothing: %v", x.Text, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// unusualCharacter finds what is neither plain nor part of a wildcard. A list of known slips would
// miss the next one, such as a quote or a carriage return that a script has left in the pattern.
var unusualCharacter = regexp.MustCompile(`[^\pL\pM\pN._+/*?[\]-]`)

// likelySlip returns the advice for a pattern that is a mistake if it matches nothing, or "" if it
// may match nothing.
func likelySlip(x exclude.Pattern) string {
	isAnchored := strings.HasPrefix(x.Text, "/") || strings.HasPrefix(x.Text, "./")
	unusual := unusualCharacter.FindString(strings.ReplaceAll(x.Text, "[^", "["))
	switch {
	case unusual != "":
		return fmt.Sprintf("%q counts as part of a name, so check the quoting, and repeat the flag for each pattern", unusual)
	case strings.ContainsAny(x.Text, "*?"):
		return ""
	case strings.Contains(x.Text, "["):
		return `write \[ for a bracket in a name`
	case !isAnchored && len(exclude.SplitPath(x.Text)) > 1:
		return "start it with **/ if that path need not exist"
	}
	return ""
}

// verifyMatches requires that each pattern with a likelySlip matches a name.
func (v purgeExclusions) verifyMatches(ctx context.Context) error {
	doubtful := slices.DeleteFunc(slices.Clone(v.patterns), func(x exclude.Pattern) bool { return likelySlip(x) == "" })
	if len(doubtful) == 0 {
		return nil
	}
	firstUnused := func() int { return slices.IndexFunc(doubtful, func(x exclude.Pattern) bool { return !x.Used }) }
	search, stop := context.WithCancel(ctx)
	defer stop()
	_, err := v.cluster.Purge(search, v.dir, admin.PurgeOptions{OlderThan: time.Hour, Exclude: func(names []string) bool {
		if doubtful.Match(names) && firstUnused() < 0 {
			stop()
		}
		return false
	}})
	switch i := firstUnused(); {
	case i < 0:
		return nil
	case err != nil:
		return err
	default:
		return cli.Usage("--exclude", "not deleting, because %q matches nothing: %s", doubtful[i].Text, likelySlip(doubtful[i]))
	}
}
