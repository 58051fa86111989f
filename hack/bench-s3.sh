#!/usr/bin/env bash
# Runs "cfs-perf bench s3" beside versitygw's POSIX backend, of the version that go.mod names.
#   usage: hack/bench-s3.sh [FLAG..]
# VERSITYGW is the path of a versitygw to use instead of building one.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
if [[ -z ${VERSITYGW:-} ]]; then
  tools=$(mktemp -d)
  trap 'rm -rf "$tools"' EXIT
  module=github.com/versity/versitygw
  CGO_ENABLED=0 GOBIN=$tools go install "$module/cmd/versitygw@$(go list -m -f '{{.Version}}' "$module")"
  VERSITYGW=$tools/versitygw
fi
bin/cfs-perf bench s3 --versitygw "$VERSITYGW" "$@"
