package api

import (
	"cmp"

	"github.com/claudefs/claudefs/mgmt/internal/deleted"
)

const (
	defaultDeletedRecords = 100
	maxDeletedRecords     = 10_000
)

type deletedRequest struct {
	Path  string `json:"path,omitempty" doc:"The file or directory, which need not exist. The default is /."`
	Since string `json:"since,omitempty" doc:"The greatest age, such as 12h. The default and the maximum is 30d."`
	Limit int    `json:"limit,omitempty" doc:"1 to 10000. The default is 100."`
}

// listDeleted is for administrators alone, because the permissions that guarded the names are gone.
func listDeleted(c *clusterCall, in *deletedRequest) (*deleted.Result, error) {
	age, err := parseDuration("since", in.Since)
	if err != nil {
		return nil, err
	}
	limit, err := checkLimit(in.Limit, defaultDeletedRecords, maxDeletedRecords)
	if err != nil {
		return nil, err
	}
	log, err := c.call.cfg.Deleted()
	if err != nil {
		return nil, err
	}
	return log.Search(c.ctx, c.Client, cmp.Or(in.Path, "/"), cmp.Or(age, deleted.Retention), limit)
}

func openDeletedTables(c *clusterCall, _ *empty) (*deleted.Tables, error) {
	log, err := c.call.cfg.Deleted()
	if err != nil {
		return nil, err
	}
	return log.OpenTables(c.ctx, c.Client)
}
