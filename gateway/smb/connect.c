/*
 * Accepts a connection only if the share's path is on a ClaudeFS mount.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"

#include <sys/sysmacros.h>

/* Reports whether the mount table lists the device as a ClaudeFS mount. */
static bool listed_as_claudefs(dev_t dev)
{
	FILE *table = fopen("/proc/self/mountinfo", "re");
	char *line = NULL;
	size_t size = 0;
	bool found = false;

	if (table == NULL) {
		return false;
	}
	while (!found && getline(&line, &size, table) > 0) {
		unsigned int high, low;

		found = sscanf(line, "%*u %*u %u:%u", &high, &low) == 2 &&
			makedev(high, low) == dev && strstr(line, " - fuse.cfs ") != NULL;
	}
	free(line);
	fclose(table);
	return found;
}

static int refuse(vfs_handle_struct *handle, const char *service, const char *reason, int error)
{
	DBG_ERR("claudefs: refusing share %s: %s %s\n", service, handle->conn->connectpath, reason);
	return cfs_fail(error);
}

static int refuse_errno(vfs_handle_struct *handle, const char *service)
{
	int error = errno;

	DBG_ERR("claudefs: refusing share %s: cannot access %s: %s\n", service,
		handle->conn->connectpath, strerror(error));
	return cfs_fail(error);
}

/* Fills in share from the mount that holds the directory fd. */
static int identify_mount(vfs_handle_struct *handle, const char *service, int fd,
			  struct cfs_share *share)
{
	const char *too_old = "is on a ClaudeFS mount whose daemon is too old: "
			      "upgrade cfs and mount it again";
	struct claudefs_info info = {0};
	struct stat st;

	if (fstat(fd, &st) != 0) {
		return refuse_errno(handle, service);
	}
	/* This comes first because other file systems may use the ioctl's number. */
	if (!listed_as_claudefs(st.st_dev)) {
		return refuse(handle, service, "is not a ClaudeFS mount", EINVAL);
	}
	if (ioctl(fd, CLAUDEFS_IOC_INFO, &info) != 0) {
		if (errno == ENOTTY || errno == ENOSYS || errno == EOPNOTSUPP) {
			return refuse(handle, service, too_old, EINVAL);
		}
		return refuse_errno(handle, service);
	}
	if (!cfs_info_valid(&info)) {
		return refuse(handle, service, "is not a ClaudeFS mount: invalid reply", EINVAL);
	}
	if (info.version < CLAUDEFS_MOUNT_VERSION) {
		return refuse(handle, service, too_old, EINVAL);
	}
	if (info.flags & CLAUDEFS_MOUNT_PINS_FILES) {
		DBG_ERR("claudefs: warning: share %s is on a mount with a cache directory, "
			"so open files may not see the writes of other clients\n", service);
	}
	share->active = true;
	share->has_versions = !cfs_snapshot_inode(st.st_ino);
	share->dev = st.st_dev;
	share->fsid = info.fsid;
	share->root_ino = info.root_ino;
	return 0;
}

/*
 * vfs_fruit vetoes the ._NAME files that hold resource forks. From Samba 4.22, the veto also stops
 * its own opens in subdirectories. It reads the option after this module has connected.
 */
static void allow_resource_forks(int snum)
{
	if (SAMBA_VERSION_MINOR >= 22 && !lp_parm_bool(snum, "fruit", "veto_appledouble", false)) {
		lp_do_parameter(snum, "fruit:veto_appledouble", "no");
	}
}

int cfs_connect(vfs_handle_struct *handle, const char *service, const char *user)
{
	connection_struct *conn = handle->conn;
	struct cfs_share *share = talloc_zero(handle, struct cfs_share);

	if (share == NULL) {
		return cfs_fail(ENOMEM);
	}
	handle->data = share;
	share->oplocks = lp_parm_bool(SNUM(conn), "claudefs", "oplocks", false);

	if (!IS_IPC(conn) && !IS_PRINT(conn)) {
		int fd = open(conn->connectpath, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
		int ret;

		if (fd < 0) {
			return refuse_errno(handle, service);
		}
		ret = identify_mount(handle, service, fd, share);
		cfs_close(fd);
		if (ret != 0) {
			return -1;
		}
		allow_resource_forks(SNUM(conn));
	}
	return SMB_VFS_NEXT_CONNECT(handle, service, user);
}
