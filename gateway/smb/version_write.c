/*
 * Refuses to change a previous version by name. The next module would ignore the name's time, and
 * change the live file.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"

int cfs_mkdirat(vfs_handle_struct *handle, files_struct *dirfsp, const struct smb_filename *name,
		mode_t mode)
{
	mode_t saved_umask;
	int ret;

	if (name->twrp != 0) {
		return cfs_fail(EROFS);
	}
	saved_umask = cfs_begin_create(handle, &mode, 0777);
	ret = SMB_VFS_NEXT_MKDIRAT(handle, dirfsp, name, mode);
	umask(saved_umask);
	return ret;
}

int cfs_mknodat(vfs_handle_struct *handle, files_struct *dirfsp, const struct smb_filename *name,
		mode_t mode, SMB_DEV_T dev)
{
	if (name->twrp != 0) {
		return cfs_fail(EROFS);
	}
	return SMB_VFS_NEXT_MKNODAT(handle, dirfsp, name, mode, dev);
}

int cfs_symlinkat(vfs_handle_struct *handle, const struct smb_filename *target,
		  files_struct *dirfsp, const struct smb_filename *name)
{
	if (name->twrp != 0) {
		return cfs_fail(EROFS);
	}
	return SMB_VFS_NEXT_SYMLINKAT(handle, target, dirfsp, name);
}

int cfs_unlinkat(vfs_handle_struct *handle, files_struct *dirfsp, const struct smb_filename *name,
		 int flags)
{
	if (name->twrp != 0) {
		return cfs_fail(EROFS);
	}
	return cfs_unlink_as_user(handle, dirfsp, name, flags);
}

#if SAMBA_VERSION_MINOR >= 22
int cfs_renameat(vfs_handle_struct *handle, files_struct *src_dir, const struct smb_filename *src,
		 files_struct *dst_dir, const struct smb_filename *dst,
		 const struct vfs_rename_how *how)
{
	if (src->twrp != 0 || dst->twrp != 0) {
		return cfs_fail(EROFS);
	}
	cfs_inherit_before_rename(handle, src_dir, src);
	return SMB_VFS_NEXT_RENAMEAT(handle, src_dir, src, dst_dir, dst, how);
}
#else
int cfs_renameat(vfs_handle_struct *handle, files_struct *src_dir, const struct smb_filename *src,
		 files_struct *dst_dir, const struct smb_filename *dst)
{
	if (src->twrp != 0 || dst->twrp != 0) {
		return cfs_fail(EROFS);
	}
	return SMB_VFS_NEXT_RENAMEAT(handle, src_dir, src, dst_dir, dst);
}
#endif

int cfs_linkat(vfs_handle_struct *handle, files_struct *src_dir, const struct smb_filename *src,
	       files_struct *dst_dir, const struct smb_filename *dst, int flags)
{
	if (src->twrp != 0 || dst->twrp != 0) {
		return cfs_fail(EROFS);
	}
	return SMB_VFS_NEXT_LINKAT(handle, src_dir, src, dst_dir, dst, flags);
}

int cfs_lchown(vfs_handle_struct *handle, const struct smb_filename *name, uid_t uid, gid_t gid)
{
	return name->twrp != 0 ? cfs_fail(EROFS) : SMB_VFS_NEXT_LCHOWN(handle, name, uid, gid);
}
