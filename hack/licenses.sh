#!/usr/bin/env bash
# Usage: hack/licenses.sh DIR PACKAGE...
#
# Creates DIR with the licences and notices of everything that the Go packages link. If a licence
# requires it, DIR also gets the library's source. An unknown or forbidden licence is an error.
# GOARCH and CGO_ENABLED must be those of the build.
set -euo pipefail
(($# >= 2)) || { echo "usage: $0 DIR PACKAGE..." >&2; exit 2; }
out=$(realpath -m "$1")
shift
cd "$(dirname "${BASH_SOURCE[0]}")/.."

tool=$(GOOS='' GOARCH='' CGO_ENABLED=0 go tool -modfile=packaging/tools.mod -n go-licenses)
module=$(go list -m)
goroot=$(go env GOROOT)
# Built with -trimpath, the tool has no default GOROOT. It would then take every package for part of
# the standard library, and save nothing. Its warnings only list assembly and C files.
log=$(PATH=$goroot/bin:$PATH GOROOT=$goroot "$tool" save --ignore "$module" --save_path "$out" "$@" 2>&1) ||
  { echo "$log" >&2; exit 1; }

# The tool leaves out the standard library. Distributions remove its licence from GOROOT, but the
# Go project's modules have the same one.
sys=$(go list -f '{{.Module.Dir}}' golang.org/x/sys/unix)
install -D -m 644 -t "$out/go" "$sys/LICENSE"

# The dashboard's build lists the npm packages that esbuild has bundled.
imports=$(go list -deps "$@")
if grep -qxF "$module/mgmt/internal/ui" <<<"$imports"; then
  install -D -m 644 -t "$out/dashboard" mgmt/internal/ui/dist/licenses.txt
fi
# DuckDB's Go modules have only its own licence, and none of the code that it bundles.
if grep -qxF "$module/cmd/cfs-query" <<<"$imports"; then
  install -D -m 644 packaging/duckdb-notices.txt "$out/duckdb/notices.txt"
fi
# Copies from the module cache are read-only.
chmod -R u=rwX,go=rX "$out"
