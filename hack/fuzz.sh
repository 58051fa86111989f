#!/usr/bin/env bash
# Runs every fuzz target in the tree on COUNT inputs, plus those cached by earlier runs. Each
# package is compiled once, with coverage, and one target runs per CPU. A failing input is left in
# the package's testdata/fuzz, to be committed with the fix.
#   usage: hack/fuzz.sh COUNT
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# A count, not a duration: Go can report the end of a timed run as a failure (golang/go#75804).
count=${1:-}
[[ $count =~ ^[1-9][0-9]*$ ]] || { echo "usage: hack/fuzz.sh COUNT (inputs per target)" >&2; exit 2; }

corpus=$(go env GOCACHE)/fuzz/$(go list -m)
lanes=$(nproc)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# "directory target" for each, in a stable order.
mapfile -t targets < <(find . -name '*_test.go' -not -path '*/testdata/*' -printf '%P\n' | sort |
  xargs -r grep -HoE '^func Fuzz[A-Za-z0-9_]+' | sed -E 's|^(.*)/[^/]+:func (.*)$|\1 \2|')
((${#targets[@]})) || { echo "fuzz: no targets"; exit 0; }
echo "fuzz: ${#targets[@]} targets, $count inputs each, $lanes at a time"

binary_of() { echo "$scratch/${1//\//_}.test"; }

# compile makes a package's binary. Nobody debugs it: without the debugger's tables it links in half the time.
compile() { go test -vet=off -c -fuzz=. -ldflags='-s -w' -o "$(binary_of "$1")" "./$1"; }

# fuzz runs a target and prints one line, or the whole log if the target fails.
fuzz() {
  local dir=$1 name=$2 cached log
  # Go counts cached inputs toward the limit, so a large cache would leave no room for new ones.
  mkdir -p "$corpus/$dir/$name"
  cached=$(find "$corpus/$dir/$name" -type f | wc -l)
  if log=$(cd "$dir" && "$(binary_of "$dir")" -test.run='^$' -test.fuzz="^$name\$" -test.parallel=1 \
    -test.fuzztime="$((count + cached))x" -test.fuzzcachedir="$corpus/$dir" 2>&1); then
    echo "fuzz: $dir $name: $(sed -n 's/^fuzz: elapsed/elapsed/p' <<<"$log" | tail -n 1)"
  else
    echo "fuzz: $dir $name failed:"$'\n'"$log"
    return 1
  fi
}

export scratch corpus count
export -f binary_of compile fuzz
# xargs goes on after a failure, and fails in the end.
printf '%s\n' "${targets[@]}" | cut -d' ' -f1 | uniq | xargs -P "$lanes" -I{} bash -euo pipefail -c 'compile {}'
printf '%s\n' "${targets[@]}" | xargs -P "$lanes" -L1 bash -euo pipefail -c 'fuzz "$@"' fuzz
