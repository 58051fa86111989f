#!/usr/bin/env bash
# Checks the checksums and the licences of the packages in dist/.
set -euo pipefail
work=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$work"' EXIT

(cd dist && diff <(sort SHA256SUMS) <(sha256sum claudefs* | sort))

for package in claudefs{,-dev,-query}; do
  dpkg-deb -x dist/"$package"_*.deb "$work/$package"
  doc=$work/$package/usr/share/doc/$package
  cmp LICENSE "$doc/LICENSE"
  grep -q 'The Go Authors' "$doc/licenses/go/LICENSE"

  # The linker's list of modules is independent of the tool that collects the licences.
  modules=$(go version -m "$work/$package"/usr/bin/* | awk '$1 == "dep" {print $2}' | sort -u)
  [[ -n $modules ]]
  for module in $modules; do
    [[ -n $(find "$doc/licenses/$module" -type f -size +0 \( -iname '*licen[cs]e*' -o -iname 'copying*' \) -print -quit) ]] ||
      { echo "$package lacks the licence of $module" >&2; exit 1; }
  done

  tar -xf dist/"$package"_*.tar.gz -C "$work" --strip-components=1 --wildcards '*/share/doc'
  diff -r "$doc/licenses" "$work/share/doc/$package/licenses"
  # An rpm's header lists its directories without compression.
  grep -qaF "/usr/share/doc/$package/licenses/go/" dist/"$package"_*.rpm
done

grep -rq 'DuckDB Foundation' "$work/share/doc/claudefs-query/licenses/go.duckdb.org"
cmp packaging/duckdb-notices.txt "$work/share/doc/claudefs-query/licenses/duckdb/notices.txt"
grep -qx '== react ==' "$work/share/doc/claudefs/licenses/dashboard/licenses.txt"
