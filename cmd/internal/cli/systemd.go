package cli

import (
	"context"
	"log/slog"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// watchdogChecks is the number of checks in each watchdog period.
const watchdogChecks = 4

// NotifyReady tells systemd that the service is ready, and that it is stopping once ctx ends. Until
// stop is called, it resets the watchdog whenever alive returns nil, and unconditionally during the
// shutdown, which has its own timeout. Outside a unit with Type=notify it does nothing.
func NotifyReady(ctx context.Context, log *slog.Logger, alive func(context.Context) error) (stop func()) {
	notify := func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
			log.Warn("cannot notify systemd", "state", state, "err", err)
		}
	}
	notify(daemon.SdNotifyReady)
	context.AfterFunc(ctx, func() { notify(daemon.SdNotifyStopping) })
	period, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("ignoring the systemd watchdog", "err", err)
	}
	if period == 0 {
		return func() {}
	}
	running, stop := context.WithCancel(context.Background())
	go func() {
		tick := time.NewTicker(period / watchdogChecks)
		defer tick.Stop()
		for {
			check, cancel := context.WithTimeout(ctx, period)
			if err := alive(check); err == nil || ctx.Err() != nil {
				notify(daemon.SdNotifyWatchdog)
			} else {
				log.Warn("watchdog check failed", "err", err)
			}
			cancel()
			select {
			case <-running.Done():
				return
			case <-tick.C:
			}
		}
	}()
	return stop
}
