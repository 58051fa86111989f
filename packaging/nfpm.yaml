# hack/package.sh runs nfpm in a directory with the staged files, and sets the variables.
name: claudefs
arch: ${ARCH}
platform: linux
version: ${VERSION}
version_schema: none
section: admin
priority: optional
maintainer: The ClaudeFS project <claudefs@example.invalid>
license: Apache-2.0
umask: 0o022
description: |
  distributed POSIX file system for clusters of NVMe machines
  Contains the server, the FUSE client, the NFS and S3 gateways, the
  replication conduit, the administration commands and the benchmark tool.
recommends: [fuse3]
suggests: [claudefs-query, curl, fio, keepalived, restic]
contents:
  - {src: bin/*, dst: /usr/bin/}
  - {src: ../bin/cfs, dst: /usr/sbin/mount.fuse.cfs, type: symlink}
  - {src: ../bin/cfs, dst: /usr/sbin/umount.fuse.cfs, type: symlink}
  - {src: lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: share/man/man8/*, dst: /usr/share/man/man8/}
  - {src: share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: share/claudefs/monitoring/*, dst: /usr/share/claudefs/monitoring/}
  - {src: share/claudefs/keepalived.conf, dst: /usr/share/claudefs/keepalived.conf}
  - {src: share/doc/claudefs, dst: /usr/share/doc/claudefs, type: tree}
  # These never change, or dpkg would stop an upgrade to ask about each file that was edited.
  - {src: share/doc/claudefs/examples/backup.toml, dst: /etc/claudefs/backup.toml, type: config|noreplace}
  - {src: share/doc/claudefs/examples/conduit.toml, dst: /etc/claudefs/conduit.toml, type: config|noreplace}
  - {src: share/doc/claudefs/examples/mgmt.toml, dst: /etc/claudefs/mgmt.toml, type: config|noreplace}
  - {src: share/doc/claudefs/examples/mount.toml, dst: /etc/claudefs/mount.toml, type: config|noreplace}
  - {src: share/doc/claudefs/examples/s3.toml, dst: /etc/claudefs/s3.toml, type: config|noreplace}
  - {src: share/doc/claudefs/examples/server.toml, dst: /etc/claudefs/server.toml, type: config|noreplace}
  # This one differs between releases. dpkg keeps an existing file, whereas rpm would rename it.
  - {src: share/doc/claudefs/examples/nfs.toml, dst: /etc/claudefs/nfs.toml, type: config|noreplace, packager: rpm}
  - {src: share/claudefs/needrestart.conf, dst: /etc/needrestart/conf.d/claudefs.conf, type: config|noreplace}
scripts:
  postinstall: ../reload-units.sh
  postremove: ../reload-units.sh
