package api

import (
	"time"

	"github.com/claudefs/claudefs/admin"
)

type checkList struct {
	Checks []admin.Check `json:"checks"`
}

func listChecks(c *clusterCall, _ *empty) (*checkList, error) {
	s, err := status(c, &statusRequest{})
	if err != nil {
		return nil, err
	}
	return &checkList{s.Health.Checks()}, nil
}

type checkRequest struct {
	Code string `json:"code"`
}

type muteRequest struct {
	checkRequest
	For  time.Duration `json:"for_ns,omitempty" doc:"How long the mute lasts. Without it, the mute is permanent."`
	Note string        `json:"note,omitempty" doc:"The reason, which the status shows."`
}

type muteChange struct {
	Text string `json:"text"`
}

func muteCheck(c *clusterCall, in *muteRequest) (*muteChange, error) {
	text, err := c.Mute(c.ctx, in.Code, in.For, in.Note)
	return &muteChange{text}, err
}

func unmuteCheck(c *clusterCall, in *checkRequest) (*muteChange, error) {
	text, err := c.Unmute(c.ctx, in.Code)
	return &muteChange{text}, err
}
