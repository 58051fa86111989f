#!/usr/bin/env bash
# Usage: hack/release-build.sh DIR [COMMIT]
#
# Builds the commands of a release from git history into DIR. COMMIT defaults to the first
# release. Does nothing if DIR already holds the commands of that commit.
set -euo pipefail

if (($# < 1 || $# > 2)); then
  echo "usage: $0 DIR [COMMIT]" >&2
  exit 2
fi
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
dir=$(realpath -m "$1")
commit=${2:-641886e}

# The stamp is written last, so an interrupted build is repeated.
stamp=$dir/.commit
if [[ -f $stamp && $(<"$stamp") == "$commit" &&
  -x $dir/cfs && -x $dir/cfs-storaged && -x $dir/cfs-perf ]]; then
  exit 0
fi

if ! git -C "$root" cat-file -e "$commit^{commit}" 2>/dev/null; then
  echo "release-build: commit $commit is not in this clone:" \
    "use a full clone, or run 'git fetch --unshallow'" >&2
  exit 1
fi

src=$(mktemp -d)
trap 'rm -rf "$src"' EXIT
git -C "$root" archive "$commit" | tar -x -C "$src"

echo "release-build: building $commit into $dir"
mkdir -p "$dir"
rm -f "$stamp"
# cfs-dev and cfs-query are slow to build, and no test runs their old versions.
rm -rf "$src/cmd/cfs-dev" "$src/cmd/cfs-query"
# With -trimpath, packages that have not changed since the release come from the build cache.
CGO_ENABLED=0 go -C "$src" build -buildvcs=false -trimpath -ldflags='-s -w' -o "$dir/" ./cmd/cfs...
echo "$commit" >"$stamp"
