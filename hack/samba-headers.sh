#!/usr/bin/env bash
# Prints a directory with the internal headers of the installed Samba, which no package contains.
# The first call for a version downloads Debian's source, configures it and generates the headers.
# SAMBA_SOURCE names a source tree to use instead, configured like the Samba that will load the module.
# The exit status is 3 if there is neither.
set -euo pipefail
export PYTHON=python3 PYTHONHASHSEED=1

# Debian's options, where they change a structure that the module uses. The others only avoid
# dependencies.
options=(
  --enable-fhs --prefix=/usr --with-profiling-data --with-cluster-support --with-quota
  --disable-python --without-ad-dc --without-ads --without-ldap --without-json --without-libarchive
  --without-pam --without-gpgme --disable-cups --disable-avahi --disable-cephfs --disable-glusterfs
  --without-regedit --without-systemd --without-lttng --without-gettext --disable-spotlight
  '--with-shared-modules=!vfs_snapper' --without-ldb-lmdb
)
# The generated headers that the module includes.
targets=VERSION,smbdotconf/parameters.all.xml,ntstatus_generated,werror_generated,param_local.h,s3_param_proto_h
for idl in SERVER_ID MISC FILE_ID SMB2_LEASE_STRUCT SECURITY SMB_ACL SMBXSRV LSA AUTH KRB5PAC NETLOGON SAMR; do
  targets+=,PIDL_$idl
done

die() {
  echo "samba-headers: $1" >&2
  exit "${2:-1}"
}

# select_version VERSION adds the targets of that upstream version, or exits if it is not supported.
select_version() {
  [[ $1 =~ ^4\.(1[7-9]|2[0-2])\. ]] || die "Samba $1 is not supported: vfs_claudefs needs Samba 4.17 to 4.22" 3
  ((BASH_REMATCH[1] < 18)) || targets+=,PIDL_NBT
  ((BASH_REMATCH[1] < 20)) || targets+=,hresult_generated,PIDL_SMB3POSIX,PIDL_CONDITIONAL_ACE
}

# quietly MESSAGE COMMAND... shows the end of the command's output only if it fails.
quietly() {
  local output
  output=$("${@:2}" 2>&1) || { tail -n 20 <<<"$output" >&2; die "$1"; }
}

# generate TREE generates the headers in a configured source tree. By default, waf would first build
# everything in earlier build groups, such as Kerberos's compilers, which these headers do not need.
generate() {
  local waf='
import runpy, sys
sys.path.insert(0, "third_party/waf")
from waflib.Build import BuildContext
BuildContext.get_targets = lambda self: (0, [self.get_tgen_by_name(t) for t in self.targets.split(",")])
runpy.run_path("buildtools/bin/waf", run_name="__main__")'
  (cd "$1" && quietly "cannot generate the headers in $1" "$PYTHON" -c "$waf" build --targets="$targets")
}

# download VERSION unpacks Debian's source into $work/samba. It derives a private apt configuration from
# the machine's sources that offer Samba. A mirror may lack the source of a security update. The newest
# other Debian revision of the same upstream version then takes its place, with a warning.
download() {
  local uris file revision apt=$work/apt
  mkdir -p "$apt"/{sources,lists/partial,cache}
  uris=$(apt-cache madison samba-libs | awk -F '|' '{split($3, field, " "); print field[1]}')
  [[ -n $uris ]] || die "no apt source offers samba-libs: run apt-get update, or set SAMBA_SOURCE"
  for file in /etc/apt/sources.list /etc/apt/sources.list.d/*.{list,sources}; do
    if grep -qsF "$uris" "$file"; then
      sed -E '/^deb-src/d; s/^deb(\s)/deb-src\1/; s/^Types:.*/Types: deb-src/' "$file" >"$apt/sources/${file##*/}"
    fi
  done
  local get=(apt-get -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$apt/sources"
    -o "Dir::State::Lists=$apt/lists" -o "Dir::Cache=$apt/cache" -o "APT::Sandbox::User=$(id -un)")
  quietly "cannot read the lists of Debian's source packages" "${get[@]}" update
  for revision in "$1" $(apt-cache madison samba-libs | awk '{print $3}' | sort -rV | uniq); do
    [[ ${revision%-*} == "${1%-*}" ]] || continue
    rm -f "$work"/samba_*.dsc
    (cd "$work" && "${get[@]}" source --download-only --only-source "samba=$revision") >"$work/log" 2>&1 || continue
    [[ $revision == "$1" ]] ||
      echo "samba-headers: warning: the source of samba $1 is not available; using $revision. Test the module, or set SAMBA_SOURCE" >&2
    quietly "cannot unpack the source of samba $revision" dpkg-source -x "$work"/samba_*.dsc "$work/samba"
    return
  done
  tail -n 20 "$work/log" >&2
  die "the source of samba $1 is not available: upgrade Samba, or set SAMBA_SOURCE"
}

if [[ -n ${SAMBA_SOURCE:-} ]]; then
  [[ -f $SAMBA_SOURCE/bin/default/include/config.h ]] ||
    die "SAMBA_SOURCE=$SAMBA_SOURCE is not a configured Samba source tree: run ./configure there, with your distribution's options"
  select_version "$(sed -nE 's/^SAMBA_VERSION_(MAJOR|MINOR|RELEASE)=//p' "$SAMBA_SOURCE/VERSION" | paste -sd .)"
  generate "$SAMBA_SOURCE"
  realpath "$SAMBA_SOURCE"
  exit
fi

read -r status version arch < <(dpkg-query -W -f '${db:Status-Status} ${source:Version} ${Architecture}\n' samba-libs 2>/dev/null) || true
[[ ${status:-} == installed ]] || die "Debian's samba-libs is not installed: run hack/deps.sh smb-build, or set SAMBA_SOURCE" 3
select_version "${version#*:}"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/claudefs
recipe=$(sha256sum <<<"${options[*]} $targets")
headers=$cache/samba-${version#*:}-$arch-${recipe:0:8}
if [[ ! -d $headers ]]; then
  mkdir -p "$cache"
  exec 9>"$cache/samba.lock"
  flock 9
fi
if [[ ! -d $headers ]]; then
  echo "samba-headers: generating the headers of Samba $version; this takes a minute or two" >&2
  # The lock makes a fixed name safe, so the next call removes what a killed one left.
  work=$cache/samba.tmp
  rm -rf "$work"
  trap 'rm -rf "$work"' EXIT
  mkdir -p "$work/headers"
  download "$version"
  cd "$work/samba"
  quietly "cannot configure Samba: run hack/deps.sh smb-build" ./configure "${options[@]}"
  generate .
  find bin/default include lib libcli librpc libds auth nsswitch source3 source4 dynconfig -name '*.h' -xtype f \
    -exec cp -L --parents -t "$work/headers" {} +
  sync -f "$work/headers"
  mv "$work/headers" "$headers"
fi
echo "$headers"
