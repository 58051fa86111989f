# shellcheck shell=bash
# Sourced by the scripts that publish measurements. It restarts the script in private network and
# mount namespaces, and changes to the root of the source tree. It sets $out to the tree that
# receives the results: the source tree, or bin/trial if TRIAL is set.

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

# busy_ticks prints the CPU time that the machine has used, in hundredths of a second.
busy_ticks() { awk '$1 == "cpu" {printf "%.0f\n", $2 + $3 + $4 + $7 + $8}' /proc/stat; }

require_idle() {
  local before percent seconds=5
  before=$(busy_ticks)
  sleep "$seconds"
  percent=$((($(busy_ticks) - before) / seconds / $(getconf _NPROCESSORS_ONLN)))
  ((percent <= 10)) || fail "the CPUs are $percent % busy: use an idle machine, or TRIAL=1, which publishes nothing"
}

((EUID == 0)) || fail "mounting requires root"
export PATH=$PATH:/usr/sbin:/sbin
# Some of the compared servers have fixed ports and no authentication.
[[ ${1:-} == --isolated ]] || exec unshare --net --mount "$0" --isolated "$@"
shift
ip link set lo up
# The machine's own configuration must not change the defaults that are measured.
export CFS_NO_CONFIG=1

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
out=$PWD
if [[ -n ${TRIAL:-} ]]; then
  out+=/bin/trial
  mkdir -p "$out/docs"
else
  require_idle
fi
