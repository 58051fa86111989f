package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/units"
)

// rateKeys has the values of --sort.
var rateKeys = map[string]func(*admin.Rates) float64{
	"ops":   func(r *admin.Rates) float64 { return r.OpsPerSecond },
	"read":  func(r *admin.Rates) float64 { return r.ReadBytesPerSecond },
	"write": func(r *admin.Rates) float64 { return r.WriteBytesPerSecond },
}

// topBy runs "cfs admin top --by".
func topBy(r *adminRun, by, order string, interval time.Duration, rounds int) error {
	key := rateKeys[cmp.Or(order, "ops")]
	jobKey := func(j *admin.JobLoad) float64 { return key(&j.Rates) }
	if by == "job" && order == "waiting" {
		key, jobKey = rateKeys["ops"], func(j *admin.JobLoad) float64 { return j.Waiting }
	}
	samples := activities(r, interval, key, jobKey)
	switch {
	case key == nil:
		return cli.Usage("--sort", "want ops, read or write, or waiting with --by job")
	case by == "client":
		return r.showSamples(rounds, samples, printClients)
	case by == "user":
		return r.showSamples(rounds, samples, printUsers)
	case by == "job":
		return r.showSamples(rounds, samples, printJobLoads)
	}
	return cli.Usage("--by", "want client, user or job")
}

// activities yields the activity after each interval, in descending order of the keys.
func activities(r *adminRun, interval time.Duration, key func(*admin.Rates) float64, jobKey func(*admin.JobLoad) float64) iter.Seq2[*admin.Activity, error] {
	rank := func(rates *admin.Rates) float64 {
		if rates == nil {
			return -1
		}
		return key(rates)
	}
	return func(yield func(*admin.Activity, error) bool) {
		for ctxtime.Sleep(r.ctx, interval) == nil {
			a, err := r.MeasureActivity(r.ctx, interval)
			if err == nil {
				slices.SortStableFunc(a.Clients, func(a, b admin.ClientLoad) int { return cmp.Compare(rank(b.Rates), rank(a.Rates)) })
				slices.SortStableFunc(a.Users, func(a, b admin.UserLoad) int { return cmp.Compare(key(&b.Rates), key(&a.Rates)) })
				slices.SortStableFunc(a.Jobs, func(a, b admin.JobLoad) int { return cmp.Compare(jobKey(&b), jobKey(&a)) })
			}
			if !yield(a, err) {
				return
			}
		}
		yield(nil, cfs.ContextError(r.ctx, ""))
	}
}

func activityCells(r *admin.Rates) (ops, read, write string) {
	if r == nil {
		return unknown, unknown, unknown
	}
	return fmt.Sprintf("%.1f", r.OpsPerSecond), units.Format(uint64(r.ReadBytesPerSecond)), units.Format(uint64(r.WriteBytesPerSecond))
}

func printClients(w io.Writer, a *admin.Activity) error {
	t := cli.NewTable(w, "CLIENT", "OPS/S", "READ/S", "WRITE/S", "KIND", "ADDRESS", "VERSION", "SESSION")
	for _, c := range a.Clients {
		ops, read, write := activityCells(c.Rates)
		t.Row(c.Name, ops, read, write, c.Kind, c.Addr, c.Version, uint64(c.Session))
	}
	return t.Flush()
}

func printUsers(w io.Writer, a *admin.Activity) error {
	t := cli.NewTable(w, "UID", "USER", "OPS/S", "READ/S", "WRITE/S", "CLIENTS")
	for _, u := range a.Users {
		uid, name := userCells(u.UID, "others")
		ops, read, write := activityCells(&u.Rates)
		t.Row(uid, name, ops, read, write, u.Clients[0]+also(len(u.Clients)-1, "more"))
	}
	return printUnreported(w, t, a, "users")
}

func printJobLoads(w io.Writer, a *admin.Activity) error {
	t := cli.NewTable(w, "JOB", "UID", "USER", "OPS/S", "READ/S", "WRITE/S", "WAITING", "CLIENTS")
	for _, j := range a.Jobs {
		uid, name := userCells(j.UID, "several")
		ops, read, write := activityCells(&j.Rates)
		t.Row(j.Job, uid, name, ops, read, write, fmt.Sprintf("%.2f", j.Waiting), j.Clients[0]+also(len(j.Clients)-1, "more"))
	}
	return printUnreported(w, t, a, "jobs")
}

// userCells returns a user's ID and name. other replaces admin.OtherUsers.
func userCells(uid uint32, other string) (id, name string) {
	if uid == admin.OtherUsers {
		return other, "-"
	}
	return fmt.Sprint(uid), userName(uid)
}

// printUnreported prints a table of users or jobs, and counts the clients that it lacks.
func printUnreported(w io.Writer, t *cli.Table, a *admin.Activity, what string) error {
	missing := slices.DeleteFunc(slices.Clone(a.Clients), func(c admin.ClientLoad) bool { return c.Rates != nil })
	if err := t.Flush(); err != nil || len(missing) == 0 {
		return err
	}
	return cli.PrintLines(w, fmt.Sprintf("The %s of %s are unknown: see --by client.", what, units.Count(len(missing), "client")))
}
