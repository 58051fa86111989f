/*
 * The interface between vfs_claudefs and the daemon of a ClaudeFS mount.
 * docs/dev/format/mountctl.md specifies it.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#ifndef CLAUDEFS_MOUNT_H
#define CLAUDEFS_MOUNT_H

#include <stdint.h>
#include <sys/ioctl.h>

/* The version of the interface that this header describes. Later versions only add to it. */
#define CLAUDEFS_MOUNT_VERSION 1

#define CLAUDEFS_MOUNT_MAGIC "ClaudeFS"

/* The mount has a cache directory, so an open file may not see other clients' writes. */
#define CLAUDEFS_MOUNT_PINS_FILES 0x1

struct claudefs_info {
	char magic[8]; /* CLAUDEFS_MOUNT_MAGIC, without a NUL */
	uint32_t version;
	uint32_t flags;
	uint64_t fsid; /* the same on every mount of a cluster; never 0 */
	uint64_t root_ino; /* the cluster's number for the mount's root, which stat shows as 1 */
	uint64_t reserved[4];
};

/* The reply does not hold all results. */
#define CLAUDEFS_MORE 0x1

struct claudefs_lookup {
	uint32_t count;	  /* out: the number of names */
	uint32_t flags;	  /* out: CLAUDEFS_MORE */
	char names[1016]; /* in: one name; out: count names; each ends with a NUL */
};

struct claudefs_snapshot {
	uint64_t id; /* increases with each snapshot of the cluster */
	int64_t created_ns;
	char name[256]; /* ends with a NUL */
};

#define CLAUDEFS_SNAPSHOTS_PER_CALL 56

struct claudefs_snapshots {
	uint64_t after_id; /* in: list the snapshots with a greater ID */
	uint32_t count;	   /* out */
	uint32_t flags;	   /* out: CLAUDEFS_MORE */
	struct claudefs_snapshot snapshots[CLAUDEFS_SNAPSHOTS_PER_CALL]; /* out: by ID */
};

/* These requests take an open directory. */
#define CLAUDEFS_IOC_INFO _IOR(0xCF, 0x51, struct claudefs_info)
#define CLAUDEFS_IOC_LOOKUP _IOWR(0xCF, 0x52, struct claudefs_lookup)
#define CLAUDEFS_IOC_SNAPSHOTS _IOWR(0xCF, 0x53, struct claudefs_snapshots)

/* An unlisted, read-only attribute of every inode: its birth time, as an int64_t of nanoseconds. */
#define CLAUDEFS_XATTR_BTIME "system.claudefs.btime"

#endif
