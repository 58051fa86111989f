package costs

import (
	"context"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cluster"
)

// instance is a running front end, with a client that acts as one user.
type instance struct {
	pid int
	// enter returns a driver for a directory in topDir, and a function that releases it.
	enter func(ctx context.Context, dir string) (driver, func(), error)
	stop  func() error
}

// startFunc starts a front end under a new name.
type startFunc func(ctx context.Context, c *cluster.Cluster, name string, uid int) (*instance, error)

const mountFront = "mount"

type front struct {
	name  string
	start startFunc
}

var fronts = []front{
	{mountFront, startMount},
	{"nfs3", startNFS(mountNFS3)},
	{"nfs4", startNFS(mountNFS4)},
	{"s3", startS3},
}

// Case is a piece of work through a front end.
type Case struct {
	Front string `json:"front"`
	Work  string `json:"work"`
	ACL   bool   `json:"acl"` // the directory has a default ACL, so its files have an ACL
}

// Cases returns all cases.
func Cases() []Case {
	var cases []Case
	for _, f := range fronts {
		for _, w := range works {
			if !w.mountOnly || f.name == mountFront {
				cases = append(cases, Case{f.name, w.name, false}, Case{f.name, w.name, true})
			}
		}
	}
	return cases
}

// Check returns an error unless c is one of Cases.
func (c Case) Check() error {
	if !slices.Contains(Cases(), c) {
		return fmt.Errorf("unknown work %q for the front end %q", c.Work, c.Front)
	}
	return nil
}

// String returns a name such as nfs3-list-acl.
func (c Case) String() string {
	if c.ACL {
		return c.Front + "-" + c.Work + "-acl"
	}
	return c.Front + "-" + c.Work
}

// What describes the work of a valid case, as in "list 500 files".
func (c Case) What() string { return workOf(c.Work).what }

// Least returns the lowest cost that a valid case can have if its work is done and counted.
func (c Case) Least() Cost { return workOf(c.Work).least }
