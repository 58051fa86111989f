// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
//
// When the requests of a FUSE connection were made, for the process that serves it: a request does
// not say so itself. That process has the table in its memory, and asks nobody.
#include "kernel.h"

#define SLOTS 4096

// struct made is a request, which the connection numbers in steps of two.
struct made {
	__u64 unique;
	__u64 at_ns;
};

// requests are the newest, each in the slot of its number: what is not fetched before SLOTS others
// are made is forgotten.
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct made);
	__uint(max_entries, SLOTS);
} requests SEC(".maps");

// connection is the one that is looked at, as its inodes' st_dev (the kernel's form of it).
const volatile __u32 connection;

SEC("tp_btf/fuse_request_send")
int BPF_PROG(request_made, const struct fuse_req *req)
{
	if (connection_of(req) != connection)
		return 0;
	__u64 unique = req->in.h.unique;
	__u32 slot = unique / 2 % SLOTS;
	struct made *m = bpf_map_lookup_elem(&requests, &slot);
	if (m) {
		m->at_ns = bpf_ktime_get_ns();
		m->unique = unique;
	}
	return 0;
}
