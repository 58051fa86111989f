/*
 * Declarations that the files of vfs_claudefs share. vfs_claudefs.8 describes the module.
 *
 * A function that returns an int reports a failure as -1 with errno, as Samba's VFS calls do.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#ifndef CLAUDEFS_MODULE_H
#define CLAUDEFS_MODULE_H

#include "includes.h"
#include "smbd/smbd.h"
#include "system/filesys.h"
#include "version.h"

#include "reply.h"

#undef DBGC_CLASS
#define DBGC_CLASS DBGC_VFS

/* The state of one connection to a share. */
struct cfs_share {
	bool active;	   /* false for IPC$ and printers, where the module does nothing */
	bool oplocks;	   /* claudefs:oplocks */
	bool cloning;	   /* a clone request is running */
	bool has_versions; /* false if the share itself is inside a snapshot */
	dev_t dev;	   /* the mount's device number on this machine */
	uint64_t fsid;
	uint64_t root_ino; /* the cluster's number for the mount's root */

	/* These describe the running request. */
	bool share_sets_mode;  /* a new file's mode comes from smb.conf, and not from the client */
	bool may_inherit;      /* an open is running whose new file would inherit a Windows ACL */
	bool opens_stream;     /* an open of a named stream is running */
	bool inheriting;       /* the module itself is setting a new file's Windows ACL */
	bool keeps_stored_acl; /* see cfs_fsetxattr */
	/* The last translation of a POSIX ACL. It is only compared, and may have been freed. */
	const struct security_descriptor *translated;
};

static inline struct cfs_share *cfs_share(const vfs_handle_struct *handle)
{
	return handle->data;
}

/* Reports whether a device number is that of the share's mount. */
static inline bool cfs_on_mount(const vfs_handle_struct *handle, dev_t dev)
{
	return cfs_share(handle)->active && cfs_share(handle)->dev == dev;
}

/* Reports whether an inode number of the mount belongs to a file in a snapshot. */
static inline bool cfs_snapshot_inode(uint64_t ino)
{
	return ino >> 63;
}

/* Closes a descriptor and leaves errno alone. */
static inline void cfs_close(int fd)
{
	int saved = errno;

	close(fd);
	errno = saved;
}

static inline int cfs_fail(int error)
{
	errno = error;
	return -1;
}

/* connect.c */

int cfs_connect(vfs_handle_struct *handle, const char *service, const char *user);

/* lookup.c */

NTSTATUS cfs_get_real_filename_at(vfs_handle_struct *handle, files_struct *dirfsp,
				  const char *name, TALLOC_CTX *mem_ctx, char **found_name);

/* identity.c */

struct file_id cfs_file_id_create(vfs_handle_struct *handle, const SMB_STRUCT_STAT *st);
NTSTATUS cfs_fget_dos_attributes(vfs_handle_struct *handle, files_struct *fsp, uint32_t *dosmode);

/* clone.c */

uint32_t cfs_fs_capabilities(vfs_handle_struct *handle, enum timestamp_set_resolution *resolution);
struct tevent_req *cfs_offload_read_send(TALLOC_CTX *mem_ctx, struct tevent_context *ev,
					 vfs_handle_struct *handle, files_struct *fsp,
					 uint32_t fsctl, uint32_t ttl, off_t offset, size_t length);
struct tevent_req *cfs_offload_write_send(vfs_handle_struct *handle, TALLOC_CTX *mem_ctx,
					  struct tevent_context *ev, uint32_t fsctl,
					  DATA_BLOB *token, off_t src_offset, files_struct *dst,
					  off_t dst_offset, off_t length);
bool cfs_strict_lock_check(vfs_handle_struct *handle, files_struct *fsp, struct lock_struct *lock);

/* snapshots.c */

struct cfs_snapshot {
	int64_t label;	   /* the second by which clients name the snapshot */
	size_t dir_length; /* the length of the path's prefix that it is a snapshot of */
	const char *name;
};

/* Lists the snapshots of an absolute path and its ancestors. The path need not exist. */
int cfs_list_snapshots(vfs_handle_struct *handle, TALLOC_CTX *mem_ctx, const char *path,
		       struct cfs_snapshot **snapshots, size_t *count);
int cfs_get_shadow_copy_data(vfs_handle_struct *handle, files_struct *fsp,
			     struct shadow_copy_data *data, bool labels);

/* version_path.c */

/* The name of a file in a snapshot, for calls to the next module. Release it with talloc_free. */
struct cfs_version {
	int parent_fd;
	struct smb_filename name; /* absolute, through parent_fd */
};

/*
 * Finds the version of name, relative to dirfsp, at the time twrp. *version is NULL if the name
 * needs no translation, because twrp is 0 or dirfsp is in a snapshot already. errno is ENOENT and
 * *covered is false if no snapshot of that time contains the path. covered may be NULL.
 */
int cfs_find_version(vfs_handle_struct *handle, const files_struct *dirfsp,
		     const struct smb_filename *name, NTTIME twrp, struct cfs_version **version,
		     bool *covered);

/* Returns the absolute path of a descriptor or of AT_FDCWD, or NULL with errno. */
char *cfs_fd_path(TALLOC_CTX *mem_ctx, int fd);

/* Changes an absolute path in a snapshot into that of the live file. Other paths stay the same. */
void cfs_strip_snapshot(vfs_handle_struct *handle, char *path);

/* request.c */

/* Returns the time in the timewarp context of the running SMB2 CREATE request, or 0. */
NTTIME cfs_request_twrp(const connection_struct *conn);

/* Reports whether an SMB2 CREATE request is running. */
bool cfs_request_is_open(const connection_struct *conn);

/* version_read.c */

int cfs_openat(vfs_handle_struct *handle, const files_struct *dirfsp,
	       const struct smb_filename *name, files_struct *fsp, const struct vfs_open_how *how);
int cfs_stat(vfs_handle_struct *handle, struct smb_filename *name);
int cfs_lstat(vfs_handle_struct *handle, struct smb_filename *name);
int cfs_fstatat(vfs_handle_struct *handle, const files_struct *dirfsp,
		const struct smb_filename *name, SMB_STRUCT_STAT *st, int flags);
int cfs_readlinkat(vfs_handle_struct *handle, const files_struct *dirfsp,
		   const struct smb_filename *name, char *buf, size_t size);
int cfs_chdir(vfs_handle_struct *handle, const struct smb_filename *name);
struct smb_filename *cfs_realpath(vfs_handle_struct *handle, TALLOC_CTX *mem_ctx,
				  const struct smb_filename *name);
uint64_t cfs_disk_free(vfs_handle_struct *handle, const struct smb_filename *name,
		       uint64_t *block_size, uint64_t *free_blocks, uint64_t *blocks);

/* version_write.c */

int cfs_mkdirat(vfs_handle_struct *handle, files_struct *dirfsp, const struct smb_filename *name,
		mode_t mode);
int cfs_mknodat(vfs_handle_struct *handle, files_struct *dirfsp, const struct smb_filename *name,
		mode_t mode, SMB_DEV_T dev);
int cfs_symlinkat(vfs_handle_struct *handle, const struct smb_filename *target,
		  files_struct *dirfsp, const struct smb_filename *name);
int cfs_unlinkat(vfs_handle_struct *handle, files_struct *dirfsp, const struct smb_filename *name,
		 int flags);
#if SAMBA_VERSION_MINOR >= 22
int cfs_renameat(vfs_handle_struct *handle, files_struct *src_dir, const struct smb_filename *src,
		 files_struct *dst_dir, const struct smb_filename *dst,
		 const struct vfs_rename_how *how);
#else
int cfs_renameat(vfs_handle_struct *handle, files_struct *src_dir, const struct smb_filename *src,
		 files_struct *dst_dir, const struct smb_filename *dst);
#endif
int cfs_linkat(vfs_handle_struct *handle, files_struct *src_dir, const struct smb_filename *src,
	       files_struct *dst_dir, const struct smb_filename *dst, int flags);
int cfs_lchown(vfs_handle_struct *handle, const struct smb_filename *name, uid_t uid, gid_t gid);

/* rights.c */

/* Reports whether uid is the session's user, also while Samba acts as root. */
bool cfs_is_user(const vfs_handle_struct *handle, uid_t uid);
NTSTATUS cfs_fget_nt_acl(vfs_handle_struct *handle, files_struct *fsp, uint32_t parts,
			 TALLOC_CTX *mem_ctx, struct security_descriptor **sd);
NTSTATUS cfs_fset_nt_acl(vfs_handle_struct *handle, files_struct *fsp, uint32_t parts,
			 const struct security_descriptor *sd);
int cfs_fsetxattr(vfs_handle_struct *handle, files_struct *fsp, const char *name, const void *value,
		  size_t size, int flags);

/* These have no effect on another user's sticky directory. */
int cfs_fntimes(vfs_handle_struct *handle, files_struct *fsp, struct smb_file_time *times);
NTSTATUS cfs_fset_dos_attributes(vfs_handle_struct *handle, files_struct *fsp, uint32_t dosmode);

/* Removes a name. If the kernel refuses, Samba does not try again as root. */
int cfs_unlink_as_user(vfs_handle_struct *handle, files_struct *dirfsp,
		       const struct smb_filename *name, int flags);

/* Reports whether the kernel would let the user remove an existing name. */
bool cfs_may_delete(vfs_handle_struct *handle, const struct smb_filename *name);

/* inherit.c */

#define CFS_INHERITABLE (SEC_ACE_FLAG_OBJECT_INHERIT | SEC_ACE_FLAG_CONTAINER_INHERIT)

/*
 * Widens the mode of a new file to widest, and sets a umask that takes the difference away again.
 * A default ACL then overrides the share's masks. The caller restores the returned umask.
 */
mode_t cfs_begin_create(vfs_handle_struct *handle, mode_t *mode, mode_t widest);

/* Gives a new file the inheritable entries of its directory's stored Windows ACL. */
void cfs_inherit_windows_acl(vfs_handle_struct *handle, files_struct *fsp);

/*
 * From Samba 4.22, a new directory has a temporary name until it is complete. This lets it inherit
 * before its rename, so that no client finds it without its ACL.
 */
void cfs_inherit_before_rename(vfs_handle_struct *handle, files_struct *dir,
			       const struct smb_filename *name);

/*
 * acl_xattr shows three inheritable entries for a directory that has none. This reports whether fsp
 * is a directory without a default ACL, and sd has no other inheritable entries than those.
 */
bool cfs_inherits_only_invented(vfs_handle_struct *handle, files_struct *fsp,
				const struct security_descriptor *sd);

/* fork.c */

/* Reports whether vfs_fruit is opening the missing file of a resource fork. */
bool cfs_is_new_fork(vfs_handle_struct *handle, const files_struct *dirfsp,
		     const struct smb_filename *name);

/*
 * Creates a fork with the permissions of its file, which the user must own or be allowed to write.
 * The fork of anything but a regular file is private to the user.
 */
int cfs_create_fork(vfs_handle_struct *handle, const files_struct *dirfsp,
		    const struct smb_filename *name, files_struct *fsp,
		    const struct vfs_open_how *how);

/* Copies a file's changed permissions to its fork, if it has one that belongs to old_owner. */
void cfs_update_fork(vfs_handle_struct *handle, files_struct *fsp, uid_t old_owner);

/* create.c */

NTSTATUS cfs_create_file(vfs_handle_struct *handle, struct smb_request *req, files_struct *dirfsp,
			 struct smb_filename *name, uint32_t access_mask, uint32_t share_access,
			 uint32_t disposition, uint32_t options, uint32_t attributes,
			 uint32_t oplock_request, const struct smb2_lease *lease,
			 uint64_t allocation_size, uint32_t private_flags,
			 struct security_descriptor *sd, struct ea_list *eas, files_struct **result,
			 int *info, const struct smb2_create_blobs *in_blobs,
			 struct smb2_create_blobs *out_blobs);

#endif
