#!/usr/bin/env bash
# Runs awscli, rclone, boto3, pyarrow and s3fs against a demo cluster, whose variables are set. Its
# argument is a tree to copy. HOME is an empty directory, and cfs the path of that command.
set -euxo pipefail
tree=$1 bucket=${CFS_MOUNT:?}/s3/clients
scripts=$(cd "$(dirname "$0")" && pwd)
cd "$HOME"

aws s3 mb s3://clients
aws s3 sync --only-show-errors "$tree" s3://clients/src
diff -r "$tree" "$bucket/src"
aws s3 sync --only-show-errors s3://clients/src down
diff -r "$tree" down
pending=$(aws s3 sync --dryrun "$tree" s3://clients/src)
[[ -z $pending ]]

# A multipart upload, and a copy of it.
head -c 50M /dev/urandom >large
aws s3 cp --only-show-errors large s3://clients/large
aws s3 cp --only-show-errors s3://clients/large s3://clients/copy
cmp large "$bucket/copy"
aws s3 cp s3://clients/copy - | cmp - large

export RCLONE_CONFIG=/dev/null RCLONE_S3_PROVIDER=Other RCLONE_S3_ENV_AUTH=true
export RCLONE_S3_ENDPOINT=${AWS_ENDPOINT_URL:?} RCLONE_S3_REGION=${AWS_REGION:?}
rclone check "$tree" :s3:clients/src
cp -r --no-preserve=mode "$tree/net" "$bucket/posix"
rclone check --download "$tree/net" :s3:clients/posix
rclone copy "$tree/os" :s3:clients/rclone
diff -r "$tree/os" "$bucket/rclone"

# rclone must notice an edit through the mount that keeps the size.
echo old >edited
rclone copy edited :s3:clients
echo new >"$bucket/edited"
rclone copy :s3:clients/edited .
cmp edited "$bucket/edited"

python "$scripts/s3boto.py" "$bucket"
install -d -o 1001 "$bucket/users/me"
"${cfs:?}" admin s3key create --uid 1001 --gid 1001 --server "${CFS_SERVER:?}" --json |
  python "$scripts/s3datasets.py" "$bucket"

aws s3 rb --force s3://clients >/dev/null
[[ ! -e $bucket ]]
