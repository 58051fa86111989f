#!/usr/bin/env bash
# Runs go vet, staticcheck and shellcheck, and reports their findings in new files: those that
# internal/tidy/released.txt does not list. A compile error or a tool failure in any file is fatal.
set -euo pipefail
cd -P "$(dirname "${BASH_SOURCE[0]}")/.."
export LC_ALL=C

# The build configurations after the default one, as values of GOFLAGS. Each is applied only to
# packages with a new file that no earlier configuration compiled.
# The last two enable cgo. -tags=cgo comes first, so that DuckDB is not compiled again for -race.
configs=("-tags=invariants,iouringgo,planted,noasm" -tags=cgo -race)

tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
touch "$tmp/findings"

# die prints a tool's output from standard input, then a message, and exits.
die() {
  cat >&2
  echo "lint: $1" >&2
  exit 1
}

# new_only passes the "path:line:column: message" lines whose path is a new file.
new_only() {
  awk -F: 'FILENAME == ARGV[1] { new[$0]; next } $1 in new' "$tmp/new" -
}

# lint_go checks the given packages. With -json and an empty -fail, the tools exit with a nonzero
# status only if they cannot analyze the code.
lint_go() {
  go vet -json "$@" >"$tmp/out" 2>"$tmp/err" || die "go vet failed" <"$tmp/err"
  if grep -h '^[[:space:]]*"error":' "$tmp/out" >"$tmp/err"; then
    die "a go vet analyzer failed" <"$tmp/err"
  fi
  sed -nE 's/^\t{4}"(posn|message)": "(.*)",?$/\2/p' "$tmp/out" | paste - - |
    awk -F '\t' -v root="$PWD/" '{ print substr($1, length(root) + 1) ": " $2 " (vet)" }' |
    new_only >>"$tmp/findings"

  "$staticcheck" -fail '' "$@" >"$tmp/out" || die "staticcheck failed" <"$tmp/out"
  new_only <"$tmp/out" >>"$tmp/findings"
}

# compiled prints the Go files of the current build configuration, with the given build flags.
compiled() {
  local list format=''
  for list in GoFiles CgoFiles TestGoFiles XTestGoFiles; do
    format+="{{range .$list}}{{\$.Dir}}/{{println .}}{{end}}"
  done
  go list "$@" -f "$format" ./... | cut -c "$((${#PWD} + 2))-" | sort
}

find . \( -name .git -o -name testdata -o -name node_modules -o -path ./bin \) -prune -o -type f -printf '%P\n' |
  sort | comm -23 - internal/tidy/released.txt >"$tmp/new"

export CGO_ENABLED=0
staticcheck=$(go tool -n staticcheck)
# The tag sim_s3 only adds files, so it needs no configuration of its own.
lint_go -tags=sim_s3 ./...
compiled -tags=sim_s3 >"$tmp/done"
sed -n '/\.go$/p' "$tmp/new" | comm -23 - "$tmp/done" >"$tmp/left"

for config in "${configs[@]}"; do
  [[ -s $tmp/left ]] || break
  (
    GOFLAGS="$(go env GOFLAGS) $config"
    export GOFLAGS
    [[ $config != -race && $config != -tags=cgo ]] || export CGO_ENABLED=1
    compiled >"$tmp/done"
    mapfile -t packages < <(comm -12 "$tmp/left" "$tmp/done" | sed 's|^|./|; s|/[^/]*$||' | sort -u)
    ((${#packages[@]} == 0)) || lint_go "${packages[@]}"
  )
  comm -23 "$tmp/left" "$tmp/done" >"$tmp/rest"
  mv "$tmp/rest" "$tmp/left"
done
sed 's|$|: not compiled by any build configuration in hack/lint.sh|' "$tmp/left" >>"$tmp/findings"

scripts=()
while read -r file; do
  if [[ $file == *.sh ]] || grep -qE '^#!.*[/ ](ba|da)?sh\b' <(head -n 1 "$file"); then
    scripts+=("$file")
  fi
done <"$tmp/new"
# Status 1 means findings.
shellcheck --external-sources --format=gcc "${scripts[@]}" >>"$tmp/findings" ||
  (($? == 1)) || die "shellcheck failed" </dev/null

[[ ! -s $tmp/findings ]] || sort -u "$tmp/findings" | die "findings in new files"
