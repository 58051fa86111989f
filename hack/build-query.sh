#!/usr/bin/env bash
# Builds bin/cfs-query, the only command that needs cgo and the C++ library. Linking DuckDB is slow,
# so the Makefile, the tests and the packages all use this one binary, and Go leaves it alone while
# it is up to date. Without a version stamp, only a change of its own sources links it again.
#   usage: hack/build-query.sh [GO BUILD FLAG...]
# The exit status is 3 if the C or C++ toolchain is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

read -ra cc <<<"$(go env CC)"
if [[ $("${cc[@]}" -print-file-name=libstdc++.so 2>/dev/null) != /* ]]; then
  echo "build-query: cfs-query needs a C++ toolchain: install g++" >&2
  exit 3
fi

# Another commit of DuckDB may contain other third-party code.
libraries=$(CGO_ENABLED=1 go list -f '{{.Dir}}' "go.duckdb.org/libduckdb/linux-$(go env GOARCH)")
commit=$(sed -nE 's/^ *"source": "([0-9a-f]+)",?$/\1/p' "$libraries/provenance.json")
if ! grep -qxF "DuckDB commit: $commit" packaging/duckdb-notices.txt; then
  echo "build-query: packaging/duckdb-notices.txt is not for DuckDB's commit $commit:" \
    "update it as CONTRIBUTING.md describes" >&2
  exit 1
fi

mkdir -p bin
# Tests of several packages may call this at once.
CGO_ENABLED=1 flock bin go build "$@" -buildvcs=false -ldflags='-s -w' -o bin/cfs-query ./cmd/cfs-query
