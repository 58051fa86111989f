#!/bin/bash
# Prepares a host of a cfs-dev cluster. Each step can be repeated.
#   usage: cfs-dev-boot                run all steps
#          cfs-dev-boot update BUILD   install another build, and restart the running services
set -euo pipefail
# shellcheck source=/dev/null
source /etc/cfs-dev-boot.conf
: "${AWS_DEFAULT_REGION:?}" "${BUCKET:?}" "${BUILD:?}" "${HOST_KEY_SECRET:?}" "${TOOLS:?}" "${PACKAGES:?}" "${STATE_DIR:?}" "${LOG:?}"
export AWS_DEFAULT_REGION AWS_PAGER='' DEBIAN_FRONTEND=noninteractive
work=$(mktemp -d -p /var/tmp)
# The wait lets tee write the last messages before systemd ends it.
trap 'rm -rf "$work"; exec >&- 2>&-; wait' EXIT

apt_install() {
  apt-get update -qq
  # An interrupted installation blocks the next one.
  dpkg --configure -a
  apt-get install -qq -y --no-install-recommends --allow-downgrades -o DPkg::Lock::Timeout=300 \
    -o Dpkg::Options::=--force-confold "$@"
}

install_host_key() {
  local config=/etc/ssh/sshd_config.d/10-cfs-dev.conf
  if [[ ! -e $config ]]; then
    command -v aws >/dev/null || apt_install awscli
    aws secretsmanager get-secret-value --secret-id "$HOST_KEY_SECRET" --query SecretString --output text >"$work/key"
    install -m 600 "$work/key" /etc/ssh/cfs-dev_host_key
    cp /etc/ssh/cfs-dev_sshd.conf "$config"
  fi
  systemctl reload-or-restart ssh.service
}

# install_build BUILD installs the role's packages from the archive whose SHA-256 sum is BUILD.
install_build() {
  local name packages
  echo "installing the packages"
  aws s3 cp --only-show-errors "s3://$BUCKET/$1.tar" "$work/build.tar"
  sha256sum --check --quiet <<<"$1  $work/build.tar"
  tar -C "$work" -xf "$work/build.tar"
  read -ra packages <<<"$TOOLS"
  for name in $PACKAGES; do
    [[ ! -e $work/$name.deb || $name == claudefs-samba ]] || packages+=("$work/$name.deb")
  done
  # The supervisor runs its own smbd.
  systemctl --quiet mask smbd.service nmbd.service samba-ad-dc.service
  # Builds from one commit have the same version.
  apt_install --reinstall "${packages[@]}"
  # The module needs one exact version of Samba. A voter must also boot without it.
  if [[ $PACKAGES == *claudefs-samba* && -e $work/claudefs-samba.deb ]]; then
    apt_install --reinstall "$work/claudefs-samba.deb" || echo "continuing without SMB: build claudefs-samba for this image's Samba"
  fi
  sync
  echo "$1" >"$STATE_DIR/build"
}

# prepare_drive gives the server the whole instance store, for NVMe passthrough if the kernel has
# it. It erases the drive only before the first start, and only if it has no signature.
prepare_drive() {
  local drive label
  drive=$(lsblk -dnpo NAME,MODEL | awk '/Amazon EC2 NVMe Instance Storage/ && !n++ { print $1 }')
  [[ -n $drive ]] || { echo "this instance has no NVMe instance store" >&2; exit 1; }
  if [[ ! -d $DATA_DIR ]]; then
    label=$(wipefs --noheadings --output TYPE,LABEL "$drive" | xargs)
    [[ -z $label ]] || { echo "refusing to format $drive, which contains: $label" >&2; exit 1; }
    cfs-storaged format "$drive"
    mkdir -p "$DATA_DIR"
  fi
  [[ ! -c ${drive/nvme/ng} ]] || drive=${drive/nvme/ng}
  # The drive's number can change at a reboot.
  ln -sfn "$drive" /dev/claudefs-drive
  mkdir -p /etc/claudefs
  printf '[server]\ndevice = "/dev/claudefs-drive"\n' >/etc/claudefs/cfs-dev-drive.toml
}

exec > >(tee -a "$LOG") 2>&1
install -d -m 700 "$STATE_DIR"
exec 9>"$STATE_DIR/boot.lock"
flock 9
if [[ ${1:-} == update ]]; then
  [[ $(<"$STATE_DIR/build") == "$2" ]] || install_build "$2"
  systemctl try-restart 'claudefs-*.service'
else
  install_host_key
  [[ -s $STATE_DIR/build ]] || install_build "$BUILD"
  [[ -z ${DATA_DIR:-} ]] || prepare_drive
  touch /run/cfs-dev-boot.done
  echo "the host is ready, with Linux $(uname -r)"
fi
