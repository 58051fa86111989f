#!/usr/bin/env bash
# Takes docs/dashboard.png, docs/slow-operations.png and docs/flame.svg while fio writes and reads on
# a default cluster.
# TRIAL=1 uses a light, short load, and writes to bin/trial.
set -euo pipefail
# shellcheck source=hack/publish.sh
source "$(dirname "${BASH_SOURCE[0]}")/publish.sh"
# shellcheck source=hack/inmount.sh
source hack/inmount.sh

# The load lasts long enough to fill the dashboard's charts.
seconds=75 flame=10s load=(--size=512M) CFS_DEMO_ARGS="--with mgmt --prewrite 1GiB"
[[ -z ${TRIAL:-} ]] || seconds=5 flame=2s load=(--size=16M --rate=8M) CFS_DEMO_ARGS="--with mgmt"
chromium=$(command -v chromium) || fail "chromium is not installed: run make deps-browser"
inmount_up
# shellcheck source=/dev/null
source "$base/c/env"
bin/cfs admin health mute file-backup-old --note "test cluster" --server "unix:$base/c/node-1/data/node.sock"

fio --directory="$mnt" --output="$base/fio.log" --thread --bs=1M --fallocate=none --time_based --runtime=10m "${load[@]}" \
  --name=checkpoint --rw=write --fsync=256 --unlink_each_loop=1 --name=dataset --rw=read --direct=1 &
fio=$!

# The browser starts before the wait, so that its start leaves no dip in the charts. It prints an
# empty JSON string for each step that succeeds.
step() { printf '{"name": "%s", "argument": "%s"}\n' "$1" "$2"; }
results=$({
  step logInWithURL "$CFS_UI_URL"
  sleep "$seconds"
  step picture dashboard
  step slowPicture slow-operations
} | (cd mgmt/internal/ui/web && node test/browser.ts "$chromium" "$base"))
[[ $results == $'""\n""\n""' ]] || fail "the browser failed: $results"

# Other ClaudeFS processes on this machine are in other network namespaces.
bin/cfs-perf flame --pid "$(pgrep --ns $$ --nslist net -d , -f '^[^ ]*cfs (server|mount) ')" --duration "$flame" -o "$base/flame.svg"
kill "$fio" 2>/dev/null || fail "fio ended early: $(<"$base/fio.log")"
install -v -m 644 -t "$out/docs" "$base"/{dashboard.png,slow-operations.png,flame.svg}
