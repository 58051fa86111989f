#!/usr/bin/env bash
# Copies the README, the changelog and the manual, without the developer pages, into DIR. A link to
# a file that is not copied becomes text that names the file in the source tree.
#   usage: packaging/manual.sh DIR
set -euo pipefail
out=$(realpath -m "${1:?usage: packaging/manual.sh DIR}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
mkdir -p "$out"
find README.md CHANGELOG.md SECURITY.md LICENSE docs -path docs/dev -prune -o -type f -exec cp --parents --no-preserve=mode -t "$out" {} +

cd "$out"
shopt -s globstar
link='\[([^][]*)\]\(([^):#]+)(#[^)]*)?\)'
for page in **/*.md; do
  text=$(<"$page")
  rest=$text
  while [[ $rest =~ $link ]]; do
    match=${BASH_REMATCH[0]} label=${BASH_REMATCH[1]}
    target=$(realpath -m --relative-to=. "$(dirname "$page")/${BASH_REMATCH[2]}")
    [[ -e $target ]] || text=${text/"$match"/"$label (\`$target\` in the source)"}
    rest=${rest#*"$match"}
  done
  printf '%s\n' "$text" >"$page"
done
