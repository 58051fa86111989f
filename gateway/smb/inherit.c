/*
 * Gives a new file or directory the group, mode and ACLs that open(2) or mkdir(2) would, unless its
 * directory has a stored Windows ACL with inheritable entries.
 *
 * Samba's own inheritance is off. It would give the file its creator's primary group, and invent
 * inheritable entries for a directory that has none.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"
#include "libcli/security/security.h"
#include "passdb/lookup_sid.h"

mode_t cfs_begin_create(vfs_handle_struct *handle, mode_t *mode, mode_t widest)
{
	mode_t lacking = cfs_share(handle)->share_sets_mode ? widest & ~*mode : 0;

	*mode |= lacking;
	return umask(lacking); /* Samba's own is 0. */
}

/* Gives a new file the inheritable entries of the stored Windows ACL of dir, if there are any. */
static NTSTATUS inherit_from(vfs_handle_struct *handle, files_struct *dir, files_struct *fsp)
{
	struct cfs_share *share = cfs_share(handle);
	bool is_directory = S_ISDIR(fsp->fsp_name->st.st_ex_mode);
	struct security_descriptor *parent, *sd;
	struct dom_sid owner, group;
	NTSTATUS status;
	size_t size;

	share->translated = NULL;
	status = SMB_VFS_FGET_NT_ACL(dir, SECINFO_OWNER | SECINFO_GROUP | SECINFO_DACL,
				     talloc_tos(), &parent);
	/* acl_xattr passes on the translation of the POSIX ACL unless it has a valid stored one. */
	if (!NT_STATUS_IS_OK(status) || parent == share->translated ||
	    !sd_has_inheritable_components(parent, is_directory) ||
	    cfs_inherits_only_invented(handle, dir, parent)) {
		return status;
	}
	uid_to_sid(&owner, fsp->fsp_name->st.st_ex_uid);
	gid_to_sid(&group, fsp->fsp_name->st.st_ex_gid);
	status = se_create_child_secdesc(talloc_tos(), &sd, &size, parent, &owner, &group,
					 is_directory);
	if (!NT_STATUS_IS_OK(status)) {
		return status;
	}
	/* The user may not be the owner ("inherit owner"), or may cost it its set-group-ID bit. */
	share->inheriting = true;
	become_root();
	status = SMB_VFS_FSET_NT_ACL(fsp, SECINFO_DACL, sd);
	unbecome_root();
	share->inheriting = false;
	return status;
}

void cfs_inherit_windows_acl(vfs_handle_struct *handle, files_struct *fsp)
{
	TALLOC_CTX *frame = talloc_stackframe();
	struct smb_filename *parent, *base;
	NTSTATUS status;

	status = parent_pathref(frame, handle->conn->cwd_fsp, fsp->fsp_name, &parent, &base);
	if (NT_STATUS_IS_OK(status)) {
		status = inherit_from(handle, parent->fsp, fsp);
	}
	/* The file has inherited the translated ACL from the kernel, so it stays usable. */
	if (!NT_STATUS_IS_OK(status)) {
		DBG_WARNING("claudefs: %s cannot inherit a Windows ACL: %s\n", fsp_str_dbg(fsp),
			    nt_errstr(status));
	}
	TALLOC_FREE(frame);
}

void cfs_inherit_before_rename(vfs_handle_struct *handle, files_struct *dir,
			       const struct smb_filename *name)
{
	struct smb_filename *created;
	TALLOC_CTX *frame;
	NTSTATUS status;

	if (!cfs_share(handle)->may_inherit) {
		return;
	}
	frame = talloc_stackframe();
	status = synthetic_pathref(frame, dir, name->base_name, NULL, NULL, 0, 0, &created);
	/* Another user may have replaced the name. cfs_inherit_windows_acl follows in any case. */
	if (NT_STATUS_IS_OK(status) && S_ISDIR(created->st.st_ex_mode) &&
	    cfs_is_user(handle, created->st.st_ex_uid)) {
		(void)inherit_from(handle, dir, created->fsp);
	}
	TALLOC_FREE(frame);
}

/* Reports whether the inheritable entries of an ACL are exactly those that acl_xattr invents. */
static bool matches_invented(const files_struct *dir, const struct security_acl *acl)
{
	const struct dom_sid *classes[] = {&global_sid_Creator_Owner, &global_sid_Creator_Group,
					   &global_sid_World};
	mode_t mode = unix_mode(dir->conn, FILE_ATTRIBUTE_DIRECTORY, dir->fsp_name, NULL) |
		      unix_mode(dir->conn, FILE_ATTRIBUTE_ARCHIVE, dir->fsp_name, NULL);
	uint32_t granted[ARRAY_SIZE(classes)] = {0};

	for (uint32_t i = 0; i < acl->num_aces; i++) {
		const struct security_ace *ace = &acl->aces[i];
		size_t c = 0;

		if (!(ace->flags & CFS_INHERITABLE)) {
			continue;
		}
		while (c < ARRAY_SIZE(classes) && !dom_sid_equal(&ace->trustee, classes[c])) {
			c++;
		}
		if (c == ARRAY_SIZE(classes) || ace->type != SEC_ACE_TYPE_ACCESS_ALLOWED) {
			return false;
		}
		granted[c] |= ace->access_mask;
	}
	for (size_t c = 0; c < ARRAY_SIZE(classes); c++) {
		enum security_ace_type type;
		mode_t bits = (mode << 3 * c) & S_IRWXU;

		if (granted[c] != map_canon_ace_perms(SNUM(dir->conn), &type, bits, false)) {
			return false;
		}
	}
	return true;
}

bool cfs_inherits_only_invented(vfs_handle_struct *handle, files_struct *fsp,
				const struct security_descriptor *sd)
{
	return S_ISDIR(fsp->fsp_name->st.st_ex_mode) && sd->dacl != NULL &&
	       matches_invented(fsp, sd->dacl) &&
	       SMB_VFS_NEXT_FGETXATTR(handle, fsp, "system.posix_acl_default", NULL, 0) <= 0;
}
