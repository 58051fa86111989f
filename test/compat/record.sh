#!/usr/bin/env bash
# Usage: test/compat/record.sh [LEVEL[-VERSION][-encrypted] COMMIT]
#
# Without arguments, records the unreleased feature level with the working tree, plain and encrypted,
# and replaces its earlier recordings. With arguments, records testdata/levelLEVEL with COMMIT.
# Needs root and /dev/fuse.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if (($# != 0 && $# != 2)); then
  echo "usage: $0 [LEVEL[-VERSION][-encrypted] COMMIT]" >&2
  exit 2
fi
testdata=$PWD/test/compat/testdata
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
export CGO_ENABLED=0

# record NAME BINARIES SOURCE [FLAG...] records a cluster into $tmp/NAME. The source of the binaries
# computes the state hashes of its Raft log.
record() {
  local out=$tmp/$1 encrypted=false
  [[ $1 != *-encrypted ]] || encrypted=true
  mkdir "$out"
  go test ./test/compat -vet=off -count=1 -run '^TestRecord$' -record "$out" -record.bin "$2" -record.encrypted=$encrypted "${@:4}"
  go test -C "$3/raftmeta" -vet=off -count=1 -run '^TestReplayRecordedLogs$' -replay.record "$out"
  printf '%s\n' "// This file keeps the recording out of the module's download." "module recording" >"$out/go.mod"
}

if (($# == 0)); then
  go build -buildvcs=false -ldflags='-s -w' -o "$tmp/bin/" ./cmd/cfs{,-conduit}
  level=$("$tmp/bin/cfs" --version | sed -nE 's/.*feature levels [0-9]+-([0-9]+).*/\1/p')
  for name in "level${level:?is missing from cfs --version}"{,-encrypted}; do
    record "$name" "$tmp/bin" . -record.unreleased
  done
  # The earlier recordings stay until both new ones exist.
  rm -rf "$testdata/level$level"{,-encrypted}
else
  if [[ -e $testdata/level$1 ]]; then
    echo "record: $testdata/level$1 exists: remove it first, unless that level is released" >&2
    exit 1
  fi
  bin=$PWD/bin/release/$(git rev-parse --short=8 "$2")
  hack/release-build.sh "$bin" "$2"
  mkdir "$tmp/src"
  git archive "$2" | tar -x -C "$tmp/src"
  # The first release predates the replay test.
  [[ -e $tmp/src/raftmeta/replay_test.go ]] || cp raftmeta/replay_test.go "$tmp/src/raftmeta"
  record "level$1" "$bin" "$tmp/src"
fi
mv "$tmp"/level* "$testdata"
