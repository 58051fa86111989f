package mgmt

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/mgmt/internal/deleted"
)

const (
	// DefaultDeletedBytes is the default of [Config].DeletedBytes.
	DefaultDeletedBytes = deleted.DefaultMaxBytes
	minDeletedBytes     = 1 << 20
)

// DeletedResult is the result of [Client.Deleted].
type DeletedResult = deleted.Result

// DeletedRecord is a removal, replacement or rename.
type DeletedRecord = deleted.Record

// DeletedGap is a time for which records may be missing.
type DeletedGap = deleted.Gap

// Deleted returns the newest removals, replacements and renames at or below a path, and the renames
// of the directories above it. An age or a limit of 0 selects the default. It needs an
// administrator.
func (c *Client) Deleted(ctx context.Context, path string, age time.Duration, limit int) (*DeletedResult, error) {
	params := url.Values{"path": {path}, "limit": {strconv.Itoa(limit)}}
	if age != 0 {
		params.Set("since", age.String())
	}
	result := new(DeletedResult)
	if err := c.Get(ctx, "deleted", params, result); err != nil {
		return nil, err
	}
	return result, nil
}
