/*
 * Redirects the calls that read a previous version by name. Calls on an open file need no hook.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"

/*
 * Like cfs_find_version, for a step on the way to the file that the request names. The step stays
 * in the live tree if it is above the directory of the snapshot.
 */
static int find_step(vfs_handle_struct *handle, const files_struct *dirfsp,
		     const struct smb_filename *name, NTTIME twrp, struct cfs_version **version)
{
	bool covered;
	int ret = cfs_find_version(handle, dirfsp, name, twrp, version, &covered);

	return ret != 0 && !covered && errno == ENOENT ? 0 : ret;
}

/* Returns the time of a step. Samba 4.17 does not pass it with the name. */
static NTTIME step_twrp(const vfs_handle_struct *handle, const struct smb_filename *name)
{
	if (SAMBA_VERSION_MINOR == 17 && name->twrp == 0) {
		return cfs_request_twrp(handle->conn);
	}
	return name->twrp;
}

int cfs_openat(vfs_handle_struct *handle, const files_struct *dirfsp,
	       const struct smb_filename *name, files_struct *fsp, const struct vfs_open_how *how)
{
	/* Samba sets O_PATH itself only while it walks the directories of a client's path. */
	bool is_step = how->flags & O_PATH;
	NTTIME twrp = is_step ? step_twrp(handle, name) : name->twrp;
	struct vfs_open_how next_how = *how;
	struct cfs_version *version;
	int ret;

	if (twrp != 0 && (how->resolve & VFS_OPEN_HOW_RESOLVE_NO_SYMLINKS)) {
		return cfs_fail(ENOSYS); /* Samba then opens one component at a time. */
	}
	/* Clients ask for write access even if they only read. cfs_create_file revokes it. */
	if (fsp->fsp_name != NULL && fsp->fsp_name->twrp != 0 && !(how->flags & O_TRUNC)) {
		next_how.flags &= ~O_ACCMODE;
	}
	ret = is_step ? find_step(handle, dirfsp, name, twrp, &version)
		      : cfs_find_version(handle, dirfsp, name, twrp, &version, NULL);
	if (ret != 0) {
		return -1;
	}
	if (version != NULL) {
		name = &version->name;
		next_how.flags |= O_NOFOLLOW;
	}
	if ((how->flags & O_CREAT) && cfs_is_new_fork(handle, dirfsp, name)) {
		ret = cfs_create_fork(handle, dirfsp, name, fsp, &next_how);
	} else if (how->flags & O_CREAT) {
		mode_t saved_umask = cfs_begin_create(handle, &next_how.mode, 0666);

		ret = SMB_VFS_NEXT_OPENAT(handle, dirfsp, name, fsp, &next_how);
		umask(saved_umask);
	} else {
		ret = SMB_VFS_NEXT_OPENAT(handle, dirfsp, name, fsp, &next_how);
	}
	talloc_free(version);
	return ret;
}

static int stat_name(vfs_handle_struct *handle, struct smb_filename *name, bool follow)
{
	struct smb_filename wanted = *name;
	struct cfs_version *version;
	struct smb_filename *target;
	char dir[PATH_MAX];
	int ret;

	/* A listing needs attributes for "..", which may not be in the snapshot. Those of "." do. */
	if (name->twrp != 0 && strlcpy(dir, name->base_name, sizeof(dir)) < sizeof(dir)) {
		char *slash = strrchr(dir, '/');
		char *last = slash != NULL ? slash + 1 : dir;

		if (ISDOTDOT(last)) {
			last[1] = '\0';
			wanted.base_name = dir;
		}
	}
	if (cfs_find_version(handle, handle->conn->cwd_fsp, &wanted, name->twrp, &version, NULL)) {
		return -1;
	}
	target = version != NULL ? &version->name : name;
	ret = follow ? SMB_VFS_NEXT_STAT(handle, target) : SMB_VFS_NEXT_LSTAT(handle, target);
	if (ret == 0 && version != NULL) {
		name->st = target->st;
	}
	talloc_free(version);
	return ret;
}

int cfs_stat(vfs_handle_struct *handle, struct smb_filename *name)
{
	return stat_name(handle, name, true);
}

int cfs_lstat(vfs_handle_struct *handle, struct smb_filename *name)
{
	return stat_name(handle, name, false);
}

int cfs_fstatat(vfs_handle_struct *handle, const files_struct *dirfsp,
		const struct smb_filename *name, SMB_STRUCT_STAT *st, int flags)
{
	struct cfs_version *version;
	int ret;

	if (cfs_find_version(handle, dirfsp, name, name->twrp, &version, NULL) != 0) {
		return -1;
	}
	ret = SMB_VFS_NEXT_FSTATAT(handle, dirfsp, version != NULL ? &version->name : name, st, flags);
	talloc_free(version);
	return ret;
}

int cfs_readlinkat(vfs_handle_struct *handle, const files_struct *dirfsp,
		   const struct smb_filename *name, char *buf, size_t size)
{
	struct cfs_version *version;
	int ret = name->twrp != 0
			  ? cfs_find_version(handle, dirfsp, name, name->twrp, &version, NULL)
			  : find_step(handle, dirfsp, name, step_twrp(handle, name), &version);

	if (ret != 0) {
		return -1;
	}
	ret = SMB_VFS_NEXT_READLINKAT(handle, dirfsp, version != NULL ? &version->name : name, buf,
				      size);
	talloc_free(version);
	return ret;
}

/* Samba enters a directory in order to open one of its entries. */
int cfs_chdir(vfs_handle_struct *handle, const struct smb_filename *name)
{
	struct cfs_version *version;
	int fd, ret;

	if (find_step(handle, handle->conn->cwd_fsp, name, name->twrp, &version) != 0) {
		return -1;
	}
	if (version == NULL) {
		return SMB_VFS_NEXT_CHDIR(handle, name);
	}
	fd = open(version->name.base_name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
	talloc_free(version);
	if (fd < 0) {
		return -1;
	}
	ret = fchdir(fd);
	cfs_close(fd);
	return ret;
}

/*
 * Samba compares the result with the share's path. For a previous version, and for the working
 * directory that cfs_chdir left in a snapshot, the result is therefore the path of the live file.
 */
struct smb_filename *cfs_realpath(vfs_handle_struct *handle, TALLOC_CTX *mem_ctx,
				  const struct smb_filename *name)
{
	struct cfs_version *version;
	struct smb_filename *result;

	if (cfs_find_version(handle, handle->conn->cwd_fsp, name, name->twrp, &version, NULL) != 0) {
		return NULL;
	}
	result = SMB_VFS_NEXT_REALPATH(handle, mem_ctx, version != NULL ? &version->name : name);
	talloc_free(version);
	if (result != NULL && (name->twrp != 0 || ISDOT(name->base_name))) {
		cfs_strip_snapshot(handle, result->base_name);
	}
	return result;
}

/* statfs(2) reports a volume's quota. A previous version may have no live path to call it on. */
uint64_t cfs_disk_free(vfs_handle_struct *handle, const struct smb_filename *name,
		       uint64_t *block_size, uint64_t *free_blocks, uint64_t *blocks)
{
	const struct smb_filename root = {.base_name = handle->conn->connectpath};

	return SMB_VFS_NEXT_DISK_FREE(handle, name->twrp != 0 ? &root : name, block_size,
				      free_blocks, blocks);
}
