#!/usr/bin/env bash
# Runs the S3 tests of https://github.com/ceph/s3-tests against the gateway of a demo cluster, and
# prints how many pass. No server passes them all, so a failed test does not fail the script.
#   usage: hack/s3-tests.sh DIRECTORY-OF-S3-TESTS [PYTEST-ARGUMENT..]
# PYTHON names an interpreter that has the suite's requirements. If VERSITYGW is the path of a
# versitygw, its POSIX backend on the demo's mount is tested instead.
set -euo pipefail
[[ -f ${1:-}/s3tests/functional/test_s3.py ]] || { echo "usage: hack/s3-tests.sh DIRECTORY-OF-S3-TESTS" >&2; exit 2; }
export PATH="$PATH:/usr/sbin:/sbin"
# The suite gets a network of its own, which has only loopback.
[[ -n ${S3_TESTS_ISOLATED:-} ]] || S3_TESTS_ISOLATED=1 exec unshare --net "$0" "$@"
ip link set lo up
suite=$(cd "$1" && pwd)
shift
# Left out: tests of features that the gateway lacks, and those that AWS fails.
(($#)) || set -- -k "not (version or object_lock or current)" \
  -m "not (fails_on_aws or encryption or bucket_encryption or sse_s3 or lifecycle or bucket_logging or appendobject \
  or cloud_transition or cloud_restore or storage_class or delete_marker)"
# shellcheck source=/dev/null
source "$(dirname "$0")/inmount.sh"

CFS_DEMO_ARGS="--with s3 ${CFS_DEMO_ARGS:-}" inmount_up
# shellcheck source=/dev/null
source "${base:?}/c/env"
unset AWS_CA_BUNDLE AWS_PROFILE
export AWS_EC2_METADATA_DISABLED=true

# new_key UID prints the ID and the secret of a new access key.
new_key() {
  "${cfs:?}" admin s3key create --uid "$1" --gid "$1" --json |
    "${PYTHON:-python3}" -c 'import json, sys; key = json.load(sys.stdin); print(key["access_key_id"], key["secret_access_key"])'
}
if [[ -n ${VERSITYGW:-} ]]; then
  export AWS_ENDPOINT_URL=http://127.0.0.1:7070 ROOT_ACCESS_KEY=${AWS_ACCESS_KEY_ID:?} ROOT_SECRET_KEY=${AWS_SECRET_ACCESS_KEY:?}
  mkdir "$base/iam"
  "$VERSITYGW" --port 127.0.0.1:7070 --keep-alive --quiet --iam-dir "$base/iam" posix "${mnt:?}/s3" >"$base/versitygw.log" 2>&1 &
  until (: </dev/tcp/127.0.0.1/7070) 2>/dev/null; do kill -0 $! && sleep 0.1 || exit 1; done
fi

uid=0
{
  printf '%s\n' '[DEFAULT]' 'host = 127.0.0.1' "port = ${AWS_ENDPOINT_URL##*:}" 'is_secure = False' 'ssl_verify = False' \
    '[fixtures]' 'bucket prefix = test-{random}-'
  for user in 's3 main' 's3 alt' 's3 tenant' iam 'iam root' 'iam alt root'; do
    id=${AWS_ACCESS_KEY_ID:?} secret=${AWS_SECRET_ACCESS_KEY:?}
    if ((uid > 0)); then
      read -r id secret < <(new_key $((1000 + uid)))
      [[ -z ${VERSITYGW:-} ]] || "$VERSITYGW" admin -a "$ROOT_ACCESS_KEY" -s "$ROOT_SECRET_KEY" -er "$AWS_ENDPOINT_URL" create-user -a "$id" -s "$secret" -r userplus >&2
    fi
    printf '%s\n' "[$user]" "display_name = $id" "user_id = $id" "email = user$uid@example.invalid" "access_key = $id" "secret_key = $secret" \
      'tenant = tenant' 'api_name = us-east-1'
    uid=$((uid + 1))
  done
} >"$base/s3tests.conf"

cd "$suite"
S3TEST_CONF=$base/s3tests.conf "${PYTHON:-python3}" -m pytest -q -p no:cacheprovider --tb=no --disable-warnings s3tests/functional/test_s3.py "$@" |
  tee "$base/out" || true
grep -qE '[0-9]+ passed' "$base/out"
