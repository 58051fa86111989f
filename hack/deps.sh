#!/usr/bin/env bash
# Installs the Debian packages that the build, the tests and the demo use, and with the
# word "generate", "programs" or "browser" those for that target of make, too.
# "smb-build" adds what the Samba module's build needs, "smb" also smbd and smbclient, and
# "smbtorture" also Samba's test suite. "chroot" adds debootstrap.
# "test" installs only what make test-all uses, and only warns if it lacks root or apt.
# "go" only checks that Go is installed.
# "dashboard" only checks for Node.js and npm, which "browser" also needs. Debian's are too old.
# Looks for the things themselves first and calls apt only for what is missing.
set -euo pipefail
# Programs that are unpacked instead of installed. Tests in gateway/nfs and test look here too.
unpacked=/usr/local/libexec/claudefs-tests
export PATH="$PATH:/usr/sbin:/sbin:$unpacked"

# command or file : Debian package
needs=(
  fio:fio                          # the disk's own rate, which ratios are taken to
  protoc:protobuf-compiler         # make generate, and the test that its result is committed
  fusermount3:fuse3                # mounting
  nft:nftables                     # cutting the network in whole-cluster tests
  ip:iproute2                      # network namespaces for nodes
  mkfs.ext4:e2fsprogs              # a mounted device, which format must refuse
  nfs-cp:libnfs-utils              # an independent NFSv3 client
  setfacl:acl                      # ACLs through an ID-mapped mount
  openssl:openssl                  # an independent TLS peer
  prove:perl                       # the runner of pjdfstest, in the tests of cfs-dev
  gcc:gcc                          # the race detector
  /usr/include/stdlib.h:libc6-dev  # the race detector
  g++:g++                          # cfs-query
)
[[ ${1:-} == test ]] || needs+=(
  curl:curl                        # the manual's commands, in test/install
  systemctl:systemd                # the packaged units, in test/install
  git:git                          # programs that tests let work in a mount
  sqlite3:sqlite3
  rsync:rsync
  unzip:unzip
  dbench:dbench
  shellcheck:shellcheck            # make lint
)
if [[ ${1:-} == generate ]]; then
  needs+=(
    clang:clang                                # the compiler of the eBPF programs
    /usr/include/bpf/bpf_helpers.h:libbpf-dev  # what they include
  )
elif [[ ${1:-} == demo ]]; then
  needs=()
  if ((EUID != 0)) || [[ ! -c /dev/fuse ]]; then
    echo "demo: without root and /dev/fuse, the demo uses the Go SDK instead of a mount"
  elif [[ -n ${2:-} ]]; then
    needs=(fio:fio) # only the longer demos run it
  fi
elif [[ ${1:-} == programs ]]; then
  needs+=(pgbench:postgresql pgrep:procps)
elif [[ ${1:-} == chroot ]]; then
  needs+=(debootstrap:debootstrap)
elif [[ ${1:-} == browser ]]; then
  needs+=(chromium:chromium pgrep:procps)
elif [[ ${1:-} == smb* ]]; then
  needs+=(
    testparm:samba-common-bin # also brings the libraries that the module is built for
    xz:xz-utils patch:patch dpkg-source:dpkg-dev pkg-config:pkgconf flex:flex bison:bison
    yapp:libparse-yapp-perl
    /usr/include/gnutls/gnutls.h:libgnutls28-dev
    /usr/include/sys/acl.h:libacl1-dev
    /usr/include/zlib.h:zlib1g-dev
    /usr/include/popt.h:libpopt-dev
    /usr/include/talloc.h:libtalloc-dev
    /usr/include/tevent.h:libtevent-dev
    /usr/include/tdb.h:libtdb-dev
    "/usr/lib/$(uname -m)-linux-gnu/libbsd.so:libbsd-dev"
    /usr/include/keyutils.h:libkeyutils-dev
  )
  fruit=/usr/lib/$(uname -m)-linux-gnu/samba/vfs/fruit.so
  [[ $1 == smb-build ]] || needs+=(smbclient:smbclient "$fruit:samba-vfs-modules")
fi

# check_node fails unless npm and the Node.js that the dashboard's package requires are on the PATH.
check_node() {
  local want have problem
  want=$(sed -n 's/^ *"node": ">=\([0-9]*\)".*/\1/p' mgmt/internal/ui/web/package.json)
  if ! have=$(node --version 2>/dev/null); then
    problem="node is not on the PATH"
  elif [[ ! $have =~ ^v([0-9]+) ]] || ((BASH_REMATCH[1] < want)); then
    problem="$(command -v node) is $have"
  elif ! command -v npm >/dev/null; then
    problem="npm is not on the PATH"
  else
    return 0
  fi
  echo "deps: $problem: install Node.js $want or later, with npm (https://nodejs.org/en/download)" >&2
  exit 1
}

[[ ${1:-} != dashboard && ${1:-} != browser ]] || check_node
[[ ${1:-} != dashboard ]] || exit 0

command -v go >/dev/null || { echo "deps: go is not on the PATH: install Go $(awk '$1 == "go" {print $2}' go.mod) or later (https://go.dev/dl)" >&2; exit 1; }
[[ ${1:-} != go ]] || exit 0

missing=()
for need in "${needs[@]}"; do
  what=${need%%:*} package=${need#*:}
  if [[ $what == /* ]]; then
    [[ -e $what ]] || missing+=("$package")
  else
    command -v "$what" >/dev/null || missing+=("$package")
  fi
done
# The tests start these themselves. Installing their packages would start rpcbind, the NFS client's
# services and Prometheus on this machine, so only the libraries are installed.
unpack=() sources=()
for need in rpcbind:rpcbind rpcinfo:rpcbind showmount:nfs-common prometheus:prometheus promtool:prometheus; do
  [[ ${1:-} != demo ]] || break
  [[ ${1:-} != test || $need != *:prometheus ]] || continue
  command -v "${need%:*}" >/dev/null && continue
  unpack+=("${need%:*}")
  [[ " ${sources[*]} " == *" ${need#*:} "* ]] || sources+=("${need#*:}")
done
((${#unpack[@]} == 0)) || missing+=(libtirpc3 libwrap0 netbase)

# install_missing installs the packages in missing, and unpacks the programs in unpack.
install_missing() {
  ((${#missing[@]})) || return 0

  command -v apt-get >/dev/null || { echo "deps: apt-get not found: install these packages manually: ${missing[*]} ${sources[*]}" >&2; exit 1; }
  ((EUID == 0)) || { echo "deps: run as root, or install these packages manually: ${missing[*]} ${sources[*]}" >&2; exit 1; }

  echo "deps: installing ${missing[*]}"
  export DEBIAN_FRONTEND=noninteractive
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "${missing[@]}"
  ((${#unpack[@]})) || return 0

  # From Debian 13, promtool has its own package.
  [[ ${unpack[*]} != *promtool* || -z $(apt-cache madison promtool) ]] || sources+=(promtool)
  echo "deps: unpacking ${unpack[*]} into $unpacked"
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "${sources[@]}")
  for deb in "$work"/*.deb; do
    dpkg-deb -x "$deb" "$work/tree"
  done
  for program in "${unpack[@]}"; do
    install -D -t "$unpacked" "$(find "$work/tree" -type f -path "*bin/$program")"
  done
}

# unpack_samba PACKAGE PROGRAM... unpacks programs of the version of Samba's libraries, unless the
# package is installed. Installing samba or samba-testsuite would start smbd, nmbd or winbindd.
unpack_samba() {
  local package=$1 version tree=$unpacked/$1.d program deb
  local debs=("$package")
  [[ $package != samba-testsuite ]] || debs+=(winbind) # for a library
  shift
  if [[ $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null) == installed ]]; then
    [[ ! -d $tree ]] || (cd "$unpacked" && rm -rf "$tree" "$@")
    return
  fi
  [[ -e $fruit ]] || { echo "deps: this Samba keeps its modules in the server's package: install samba" >&2; exit 1; }
  version=$(dpkg-query -W -f '${Version}' samba-libs)
  [[ $(cat "$tree/version" 2>/dev/null) != "$version" ]] || return 0
  ((EUID == 0)) || { echo "deps: run as root, or install this package manually: $package" >&2; exit 1; }

  echo "deps: unpacking $* into $unpacked"
  mkdir "$work/$package"
  (cd "$work/$package" && apt-get download -qq -o APT::Sandbox::User=root "${debs[@]/%/=$version}") ||
    { echo "deps: cannot download $package $version: run apt-get update and upgrade samba-libs" >&2; exit 1; }
  for deb in "$work/$package"/*.deb; do
    dpkg-deb -x "$deb" "$work/$package"
  done
  rm -rf "$tree"
  mkdir -p "$tree"
  cp -a "$work/$package"/usr/lib/*/samba/lib*.so.* "$tree"
  for program; do
    install -t "$tree" "$work/$package"/usr/*bin/"$program"
    if ldd "$tree/$program" | grep 'not found' >/dev/null; then
      # The program needs private libraries from its own package.
      printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec %s "$@"\n' "$tree" "$tree/$program" >"$work/wrapper"
      install "$work/wrapper" "$unpacked/$program"
    else
      ln -sf "$tree/$program" "$unpacked/$program"
    fi
  done
  echo "$version" >"$tree/version"
}

if [[ ${1:-} == test ]] && { ((EUID != 0)) || ! command -v apt-get >/dev/null; }; then
  ((${#missing[@]} == 0)) || echo "deps: tests that need these packages will be skipped: ${missing[*]} ${sources[*]}"
  exit 0
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install_missing
[[ ${1:-} != smb && ${1:-} != smbtorture ]] || unpack_samba samba smbd pdbedit smbstatus smbcontrol
[[ ${1:-} != smbtorture ]] || unpack_samba samba-testsuite smbtorture
