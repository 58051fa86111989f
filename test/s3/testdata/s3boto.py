"""Uses boto3 with its defaults on the bucket whose directory in a mount is the argument."""
import io
import os
import pathlib
import sys
import urllib.request

import boto3
import botocore.exceptions

directory = pathlib.Path(sys.argv[1])
bucket = directory.name
s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])


def get(key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


key = "boto/a b+c%ü\x01"
etag = s3.put_object(Bucket=bucket, Key=key, Body=b"first", Metadata={"color": "blue"})["ETag"]
assert get(key) == b"first"
assert [o["Key"] for o in s3.list_objects_v2(Bucket=bucket, Prefix="boto/")["Contents"]] == [key]

# A write through the mount leaves no stale checksum or ETag.
(directory / key).write_bytes(b"other")
assert get(key) == b"other"
assert s3.head_object(Bucket=bucket, Key=key)["Metadata"] == {"color": "blue"}
try:
    s3.put_object(Bucket=bucket, Key=key, Body=b"lost", IfMatch=etag)
    raise AssertionError("a stale ETag matched")
except botocore.exceptions.ClientError as error:
    assert error.response["Error"]["Code"] == "PreconditionFailed", error

# The region is the manual's. In us-east-1, boto3 would presign with signature version 2.
s3.create_bucket(Bucket=bucket + "-new")
s3.delete_bucket(Bucket=bucket + "-new")
url = s3.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": key})
assert urllib.request.urlopen(url).read() == b"other"

data, downloaded = os.urandom(20 << 20), io.BytesIO()
s3.upload_fileobj(io.BytesIO(data), bucket, "boto/large")
s3.download_fileobj(bucket, "boto/large", downloaded)
assert downloaded.getvalue() == data == get("boto/large") == (directory / "boto/large").read_bytes()
