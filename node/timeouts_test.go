package node

import (
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestUnsafeTimeoutsAreRefused(t *testing.T) {
	for timeouts, flag := range map[Timeouts]string{
		{}: "",
		{Session: 10 * time.Second, SessionLimit: 10 * time.Second, Election: time.Minute}: "",

		{Session: 9 * time.Second}:         "--session-timeout",
		{Session: -time.Minute}:            "--session-timeout",
		{Session: time.Hour}:               "--session-limit",
		{SessionLimit: 9 * time.Second}:    "--session-limit",
		{Election: 499 * time.Millisecond}: "--election-timeout",
		{Election: 500 * time.Second}:      "--election-timeout",
	} {
		switch err := timeouts.check(); {
		case flag == "" && err != nil:
			t.Errorf("%+v: %v", timeouts, err)
		case flag != "" && (cfs.KindOf(err) != cfs.Usage || !strings.HasPrefix(err.Error(), flag)):
			t.Errorf("%+v: %v, want a usage error for %s", timeouts, err, flag)
		}
	}
}
