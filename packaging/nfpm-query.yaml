# hack/package.sh runs nfpm in a directory with the staged files, and sets the variables.
name: claudefs-query
arch: ${ARCH}
platform: linux
version: ${VERSION}
version_schema: none
section: admin
priority: optional
maintainer: The ClaudeFS project <claudefs@example.invalid>
# The Go modules, and the components in duckdb-notices.txt.
license: >-
  Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND BSL-1.0 AND ICU AND MIT AND PostgreSQL AND
  Unicode-3.0 AND Unicode-DFS-2015 AND Zlib AND dtoa
umask: 0o022
description: |
  SQL engine for the management server of ClaudeFS
  Contains cfs-query, which runs the queries and reports of "cfs mgmt" with
  DuckDB. The manual page is cfs-query(8), in the package claudefs.
overrides:
  deb: {depends: [claudefs, "libc6 (>= ${GLIBC})", "libstdc++6 (>= ${GCC})"]}
  rpm: {depends: [claudefs, "glibc >= ${GLIBC}", "libstdc++.so.6(GLIBCXX_${GLIBCXX})(64bit)"]}
contents:
  - {src: bin/cfs-query, dst: /usr/bin/cfs-query}
  - {src: share/doc/claudefs-query, dst: /usr/share/doc/claudefs-query, type: tree}
