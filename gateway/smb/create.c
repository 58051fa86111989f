/*
 * Limits what an open is granted: no oplock or lease, no rights that a mount would refuse, and no
 * write access to a previous version.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"
#include "libcli/security/security.h"

#define MODIFYING_ACCESS                                                                           \
	(SEC_FILE_WRITE_DATA | SEC_FILE_APPEND_DATA | SEC_FILE_WRITE_EA | SEC_DIR_DELETE_CHILD |   \
	 SEC_FILE_WRITE_ATTRIBUTE | SEC_STD_DELETE | SEC_STD_WRITE_DAC | SEC_STD_WRITE_OWNER)

/* acl_xattr turns both options on after this module has connected. */
static void override_acl_options(vfs_handle_struct *handle)
{
	int snum = SNUM(handle->conn);

	/* With it, write permission would let a user delete a file anywhere, and take it over. */
	if (lp_dos_filemode(snum) && !lp_parm_bool(snum, "claudefs", "dos filemode", false)) {
		lp_do_parameter(snum, "dos filemode", "no");
	}
	if (lp_inherit_acls(snum) && cfs_share(handle)->active) { /* inherit.c replaces it. */
		lp_do_parameter(snum, "inherit acls", "no");
	}
}

/* Reports whether the file of a named stream exists. Creating the stream creates a missing one. */
static bool stream_has_file(const struct smb_filename *name)
{
	struct stat st;

	return VALID_STAT(name->st) || lstat(name->base_name, &st) == 0 || errno != ENOENT;
}

/* Corrects the rights of a successful open, and the ACL of a file that it has created. */
static void finish_open(vfs_handle_struct *handle, files_struct *fsp, bool inherits)
{
	files_struct *file = fsp->base_fsp != NULL ? fsp->base_fsp : fsp;
	/* Another user may have created the file of a stream since stream_has_file. */
	bool is_own = file == fsp || cfs_is_user(handle, file->fsp_name->st.st_ex_uid);

	if (inherits && is_own && lp_nt_acl_support(SNUM(handle->conn))) {
		cfs_inherit_windows_acl(handle, file);
	}
	/* A delete happens at the close, whose error clients ignore. This refuses it earlier. */
	if ((fsp->access_mask & SEC_STD_DELETE) && !cfs_may_delete(handle, fsp->fsp_name)) {
		fsp->access_mask &= ~SEC_STD_DELETE;
	}
}

NTSTATUS cfs_create_file(vfs_handle_struct *handle, struct smb_request *req, files_struct *dirfsp,
			 struct smb_filename *name, uint32_t access_mask, uint32_t share_access,
			 uint32_t disposition, uint32_t options, uint32_t attributes,
			 uint32_t oplock_request, const struct smb2_lease *lease,
			 uint64_t allocation_size, uint32_t private_flags,
			 struct security_descriptor *sd, struct ea_list *eas, files_struct **result,
			 int *info, const struct smb2_create_blobs *in_blobs,
			 struct smb2_create_blobs *out_blobs)
{
	struct cfs_share *share = cfs_share(handle);
	bool is_version = name->twrp != 0;
	bool may_create = disposition != FILE_OPEN && disposition != FILE_OVERWRITE;
	bool is_stream = is_named_stream(name);
	bool can_inherit = is_stream ? may_create && !stream_has_file(name) : sd == NULL;
	bool outer_sets_mode = share->share_sets_mode; /* vfs_fruit opens files within an open. */
	bool outer_may_inherit = share->may_inherit;
	bool outer_opens_stream = share->opens_stream;
	uint32_t owner_right = 0;
	int outcome = 0;
	NTSTATUS status;

	/*
	 * Writes through other mounts would not break them. Unlike a changed smb.conf parameter,
	 * this outlasts a reload of the configuration.
	 */
	if (!share->oplocks) {
		oplock_request &= INTERNAL_OPEN_ONLY;
		lease = NULL;
	}
	override_acl_options(handle);
	if (is_version) {
		if (disposition == FILE_OPEN_IF && VALID_STAT(name->st)) {
			disposition = FILE_OPEN;
		}
		if (disposition != FILE_OPEN || (options & FILE_DELETE_ON_CLOSE)) {
			return NT_STATUS_MEDIA_WRITE_PROTECTED;
		}
	}
	if ((options & FILE_DELETE_ON_CLOSE) && VALID_STAT(name->st) &&
	    !cfs_may_delete(handle, name)) {
		return NT_STATUS_ACCESS_DENIED;
	}
	/* Editors of an ACL also set the present owner, which an owner may always do. */
	if (VALID_STAT(name->st) && cfs_is_user(handle, name->st.st_ex_uid)) {
		owner_right = access_mask & handle->conn->share_access & SEC_STD_WRITE_OWNER;
		access_mask &= ~owner_right;
	}
	share->share_sets_mode = share->active && !(name->flags & SMB_FILENAME_POSIX_PATH) &&
				 !(attributes & FILE_FLAG_POSIX_SEMANTICS);
	share->may_inherit = can_inherit && share->active && lp_nt_acl_support(SNUM(handle->conn));
	share->opens_stream = is_stream && share->active;
	status = SMB_VFS_NEXT_CREATE_FILE(handle, req, dirfsp, name, access_mask, share_access,
					  disposition, options, attributes, oplock_request, lease,
					  allocation_size, private_flags, sd, eas, result, &outcome,
					  in_blobs, out_blobs);
	share->share_sets_mode = outer_sets_mode;
	share->may_inherit = outer_may_inherit;
	share->opens_stream = outer_opens_stream;
	if (!NT_STATUS_IS_OK(status)) {
		return status;
	}
	if (info != NULL) {
		*info = outcome;
	}
	(*result)->access_mask |= owner_right;
	if (is_version) {
		(*result)->access_mask &= ~MODIFYING_ACCESS;
		(*result)->fsp_flags.can_write = false;
	} else if (share->active) {
		finish_open(handle, *result, can_inherit && outcome == FILE_WAS_CREATED);
	}
	return status;
}
