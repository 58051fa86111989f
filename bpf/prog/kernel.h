// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
//
// What the programs read of the kernel's own types. The loader puts in the offsets of the
// kernel that runs (CO-RE), so the fields named here are all that has to be right.
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>
#include <bpf/bpf_tracing.h>
#include <bpf/bpf_core_read.h>

// Some helpers are for programs under the GPL alone; the files here are under it, too.
char _license[] SEC("license") = "GPL";

// States of a task that leaves its processor (include/linux/sched.h); 0 is one that would go on.
#define TASK_UNINTERRUPTIBLE 0x02
#define TASK_DEAD 0x80

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

struct qstr {
	const unsigned char *name;
};
struct dentry {
	struct dentry *d_parent;
	struct qstr d_name;
};
struct path {
	struct dentry *dentry;
};
struct file {
	struct path f_path;
};
struct fdtable {
	unsigned int max_fds;
	struct file **fd;
};
struct files_struct {
	struct fdtable *fdt;
};
struct task_struct {
	int pid;
	int tgid;
	char comm[16];
	struct files_struct *files;
};
struct pt_regs {
	unsigned long orig_ax; // the number of the system call, on x86
	unsigned long di;      // its first argument
};

struct gendisk {
	char disk_name[32];
};
struct request_queue {
	struct gendisk *disk;
};
struct request {
	struct request_queue *q;
	unsigned int cmd_flags;
	unsigned int __data_len;
};

struct io_ring_ctx;
struct io_uring_cmd {
	__u32 cmd_op;
};
struct io_kiocb {
	__u8 opcode;
	struct io_ring_ctx *ctx;
};

struct fuse_conn {
	__u32 dev;
};
struct fuse_mount {
	struct fuse_conn *fc;
};
struct fuse_chan {
	struct fuse_conn *conn;
};
struct fuse_in_header {
	__u32 opcode;
	__u64 unique;
};
struct fuse_req {
	struct fuse_mount *fm; // a kernel has one of these two
	struct fuse_chan *chan;
	struct {
		struct fuse_in_header h;
	} in;
};

struct sock;
struct sk_buff;

#pragma clang attribute pop

// connection_of is the device number of the mount that a request is of. In Linux 6.18 a request knows
// its mount, in 7.3 its channel.
static __always_inline __u32 connection_of(const struct fuse_req *req)
{
	if (bpf_core_field_exists(req->chan))
		return req->chan->conn->dev;
	return req->fm->fc->dev;
}
