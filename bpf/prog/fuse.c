// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
#include "trace.h"

// From the kernel's queueing of a request to the answer of the process that serves the mount. Only
// with the answer it is known who that is.
SEC("tp_btf/fuse_request_send")
int BPF_PROG(fuse_send, const struct fuse_req *req)
{
	struct key key = { .series = FUSE, .op = req->in.h.opcode };
	key.object.id = connection_of(req);
	begin(req, &key);
	return 0;
}

SEC("tp_btf/fuse_request_end")
int BPF_PROG(fuse_end, const struct fuse_req *req)
{
	struct begun *b = find(req);
	if (!b)
		return 0;
	b->key.pid = current_process();
	if (ours(b->key.pid))
		end(req);
	else
		forget(req);
	return 0;
}
