/*
 * Gives a resource fork the owner, group, mode and POSIX ACL of its file.
 *
 * vfs_fruit stores the fork of NAME in the file ._NAME. Samba checks the rights of NAME, but the
 * other protocols see only those of ._NAME.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"

#define FORK_PREFIX "._"
#define ACCESS_ACL "system.posix_acl_access"

/* The path of a descriptor, for the calls that do not accept O_PATH. */
struct proc_path {
	char text[32];
};

static struct proc_path proc_path_of(int fd)
{
	struct proc_path path;

	snprintf(path.text, sizeof(path.text), "/proc/self/fd/%d", fd);
	return path;
}

/* Copies the permissions of a file to its fork. After a failure, the fork may be private. */
static int copy_permissions(int file_fd, int fork_fd)
{
	struct proc_path file = proc_path_of(file_fd), to = proc_path_of(fork_fd);
	static char acl[65536]; /* the largest extended attribute */
	ssize_t size = getxattr(file.text, ACCESS_ACL, acl, sizeof(acl));
	struct stat st;
	int ret;

	if ((size < 0 && errno != ENODATA && errno != EOPNOTSUPP) || fstat(file_fd, &st) != 0) {
		return -1;
	}
	/* The old mode must not apply to the new group. */
	if (chmod(to.text, 0600) != 0 || chown(to.text, st.st_uid, st.st_gid) != 0) {
		return -1;
	}
	ret = size > 0 ? setxattr(to.text, ACCESS_ACL, acl, size, 0)
		       : removexattr(to.text, ACCESS_ACL);
	if (ret != 0 && (size > 0 || (errno != ENODATA && errno != EOPNOTSUPP))) {
		return -1;
	}
	return chmod(to.text, st.st_mode & 0666);
}

/* Returns the last component of a path. */
static const char *last_component(const char *path)
{
	const char *slash = strrchr(path, '/');

	return slash != NULL ? slash + 1 : path;
}

bool cfs_is_new_fork(vfs_handle_struct *handle, const files_struct *dirfsp,
		     const struct smb_filename *name)
{
	struct stat st;

	return cfs_share(handle)->opens_stream && name->stream_name == NULL &&
	       strncmp(last_component(name->base_name), FORK_PREFIX, strlen(FORK_PREFIX)) == 0 &&
	       fstatat(fsp_get_pathref_fd(dirfsp), name->base_name, &st, AT_SYMLINK_NOFOLLOW) != 0;
}

/* Opens the file that a fork belongs to, with O_PATH. */
static int open_file_of(const files_struct *dirfsp, const char *fork_name)
{
	const char *last = last_component(fork_name);
	char *name = talloc_asprintf(talloc_tos(), "%.*s%s", (int)(last - fork_name), fork_name,
				     last + strlen(FORK_PREFIX));
	int fd;

	if (name == NULL) {
		return cfs_fail(ENOMEM);
	}
	fd = openat(fsp_get_pathref_fd(dirfsp), name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	talloc_free(name);
	return fd;
}

int cfs_create_fork(vfs_handle_struct *handle, const files_struct *dirfsp,
		    const struct smb_filename *name, files_struct *fsp,
		    const struct vfs_open_how *how)
{
	int file_fd = open_file_of(dirfsp, name->base_name);
	struct vfs_open_how private_how = *how;
	struct stat st;
	bool is_regular = file_fd >= 0 && fstat(file_fd, &st) == 0 && S_ISREG(st.st_mode);
	int fd = -1;

	/* O_EXCL ensures that root changes only a file that this call has created. */
	private_how.flags |= O_EXCL;
	private_how.mode = 0600;
	if (!is_regular || cfs_is_user(handle, st.st_uid) ||
	    faccessat(AT_FDCWD, proc_path_of(file_fd).text, W_OK, AT_EACCESS) == 0) {
		fd = SMB_VFS_NEXT_OPENAT(handle, dirfsp, name, fsp, &private_how);
	}
	if (fd >= 0 && is_regular) {
		/* A fork that another writer adds must stay accessible to the file's owner. */
		become_root();
		if (copy_permissions(file_fd, fd) != 0) {
			DBG_WARNING("claudefs: cannot set the permissions of %s: %s\n",
				    fsp_str_dbg(fsp), strerror(errno));
		}
		unbecome_root();
	}
	if (file_fd >= 0) {
		cfs_close(file_fd);
	}
	return fd;
}

void cfs_update_fork(vfs_handle_struct *handle, files_struct *fsp, uid_t old_owner)
{
	TALLOC_CTX *frame = talloc_stackframe();
	const char *name = talloc_asprintf(frame, FORK_PREFIX "%s",
					   last_component(fsp->fsp_name->base_name));
	struct smb_filename *parent, *base;
	struct stat st;
	int fd = -1;

	if (name != NULL && NT_STATUS_IS_OK(parent_pathref(frame, handle->conn->cwd_fsp,
							   fsp->fsp_name, &parent, &base))) {
		fd = openat(fsp_get_pathref_fd(parent->fsp), name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	}
	if (fd >= 0) {
		/* Another user may have put a link or a file of their own under that name. */
		if (fstat(fd, &st) == 0 && S_ISREG(st.st_mode) && st.st_nlink == 1 &&
		    st.st_uid == old_owner && copy_permissions(fsp_get_pathref_fd(fsp), fd) != 0) {
			DBG_WARNING("claudefs: cannot update the resource fork of %s: %s\n",
				    fsp_str_dbg(fsp), strerror(errno));
		}
		close(fd);
	}
	TALLOC_FREE(frame);
}
