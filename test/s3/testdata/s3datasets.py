"""Uses pyarrow and s3fs on the bucket whose directory in a mount is the argument.

Standard input has the access key of a user who may write only to users/me.
"""
import json
import os
import pathlib
import sys

import pyarrow
import pyarrow.dataset
import pyarrow.fs
import s3fs

bucket = pathlib.Path(sys.argv[1])
local, remote = bucket / "users/me", f"{bucket.name}/users/me"
key, endpoint = json.load(sys.stdin), os.environ["AWS_ENDPOINT_URL"]
arrow = pyarrow.fs.S3FileSystem(
    access_key=key["access_key_id"], secret_key=key["secret_access_key"], region=os.environ["AWS_REGION"], endpoint_override=endpoint
)
fsspec = s3fs.S3FileSystem(key=key["access_key_id"], secret=key["secret_access_key"], endpoint_url=endpoint, use_listings_cache=False)


def values(path, filesystem):
    return sorted(pyarrow.dataset.dataset(path, filesystem=filesystem).to_table()["v"].to_pylist())


for writer, want in (arrow, [1, 2]), (fsspec, [3, 4]), (arrow, [5, 6]):
    pyarrow.dataset.write_dataset(
        pyarrow.table({"day": ["a", "b"], "v": want}), f"{remote}/table", filesystem=writer, format="parquet",
        partitioning=["day"], partitioning_flavor="hive", existing_data_behavior="delete_matching",
    )
    # s3fs lists pyarrow's directory markers as files, which pyarrow would then try to open.
    files = fsspec.glob(f"{remote}/table/**/*.parquet")
    assert values(f"{remote}/table", arrow) == values(files, fsspec) == values(local / "table", None) == want
arrow.delete_dir(f"{remote}/table")

# A multipart upload, an append and a rename.
data = os.urandom(11 << 20)
for mode, content in ("wb", data), ("ab", b"end"):
    with fsspec.open(f"{remote}/dir/large", mode, block_size=5 << 20) as f:
        f.write(content)
fsspec.mv(f"{remote}/dir/large", f"{remote}/dir/moved")
assert (local / "dir/moved").read_bytes() == data + b"end"
(local / "dir/moved").write_bytes(b"edited")
assert fsspec.cat(f"{remote}/dir/moved") == b"edited"
fsspec.rm(f"{remote}/dir", recursive=True)
assert os.listdir(local) == []
