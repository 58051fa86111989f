#!/usr/bin/env bash
# Tests the AWS provider against moto, and its hosts' side against Debian's cloud-init, awscli, sshd
# and systemd. Those are only unpacked, into bin/aws-test. The tests run in a network namespace
# that has only loopback. The programs in bin/ must be up to date.
#   usage: hack/aws-test.sh [FLAGS OF GO TEST]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export PATH=$PATH:/usr/sbin:/sbin
dir=$PWD/bin/aws-test
((EUID == 0)) || { echo "aws-test: run as root: the tests create namespaces" >&2; exit 1; }

if [[ ! -x $dir/debian/usr/sbin/needrestart ]]; then
  work=$dir/unpacking
  rm -rf "$work" "$dir/debian"
  mkdir -p "$work/tree/usr"/{bin,sbin,lib}
  ln -s usr/{bin,sbin,lib} "$work/tree"
  apt-get update -qq
  # The packages, and the dependencies that this machine lacks.
  plan=$(apt-get install --simulate --reinstall --no-install-recommends awscli cloud-init needrestart openssh-server systemd)
  mapfile -t packages < <(awk '$1 == "Inst" { print $2 }' <<<"$plan")
  echo "aws-test: unpacking ${#packages[@]} packages into $dir"
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "${packages[@]}")
  for deb in "$work"/*.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$work/tree"
  done
  rm "$work"/tree/{bin,sbin,lib}
  mv "$work/tree" "$dir/debian"
  rm -r "$work"
fi

if [[ ! -x $dir/moto/bin/moto_server ]] && command -v micromamba >/dev/null; then
  micromamba create -q -y -p "$dir/moto" --override-channels -c conda-forge moto=5.1 flask flask-cors python=3.12
fi
[[ ! -x $dir/moto/bin/moto_server ]] || export AWS_TEST_MOTO=$dir/moto/bin/moto_server
export AWS_TEST_DEBIAN=$dir/debian AWS_TEST_BIN=$PWD/bin AWS_EC2_METADATA_DISABLED=true CFS_NO_CONFIG=1 CGO_ENABLED=0
go test -vet=off -count=1 -ldflags='-s -w' -p 1 -timeout 30m \
  -exec "unshare --net sh -c 'ip link set lo up && exec \"\$@\"' sh" \
  "${@:--v}" ./deploy/internal/{cloudinit,sshhost,aws}
