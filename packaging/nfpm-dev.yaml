# hack/package.sh runs nfpm in a directory with the staged files, and sets the variables.
name: claudefs-dev
arch: ${ARCH}
platform: linux
version: ${VERSION}
version_schema: none
section: devel
priority: optional
maintainer: The ClaudeFS project <claudefs@example.invalid>
license: Apache-2.0
umask: 0o022
description: |
  development cluster tool for ClaudeFS
  Contains cfs-dev, which runs, supervises and validates a two-site cluster of
  ten hosts, on one machine or on AWS.
depends: [claudefs]
suggests: [claudefs-samba, fio, nftables]
contents:
  - {src: bin/*, dst: /usr/bin/}
  - {src: lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: share/man/man8/*, dst: /usr/share/man/man8/}
  - {src: share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: share/doc/claudefs-dev, dst: /usr/share/doc/claudefs-dev, type: tree}
  - {src: share/doc/claudefs-dev/examples/*, dst: /etc/claudefs/, type: config|noreplace}
scripts:
  postinstall: ../reload-units.sh
  postremove: ../reload-units.sh
