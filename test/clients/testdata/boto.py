"""Serves the calls of Go's net/rpc/jsonrpc on standard input with one boto3 client and its defaults.

usage: boto.py BUCKET CONTENT
"""
import json
import sys
import threading

import boto3
import botocore.exceptions

bucket, content = sys.argv[1], sys.argv[2].encode()
s3 = boto3.client("s3")
output = threading.Lock()


def call(method, key):
    """Returns the name of the error, or None."""
    try:
        if method == "changes":
            s3.put_object(Bucket=bucket, Key=key, Body=content)
        elif s3.get_object(Bucket=bucket, Key=key)["Body"].read() != content:
            return "wrong content"
    except botocore.exceptions.ClientError as e:
        return e.response["Error"]["Code"]
    except Exception as e:  # Any other failure is a result too.
        return type(e).__name__
    return None


def serve(request):
    error = call(request["method"], request["params"][0])
    with output:
        print(json.dumps({"id": request["id"], "result": True, "error": error}), flush=True)


for line in sys.stdin:
    threading.Thread(target=serve, args=(json.loads(line),), daemon=True).start()
