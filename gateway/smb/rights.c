/*
 * Gives a user the rights of a mount to change owners and ACLs, and to delete.
 *
 * If the kernel refuses such a change but the Windows ACL allows it, Samba repeats it as root. The
 * checks here therefore look at the session's user, and not at the process's.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"
#include "auth.h"
#include "libcli/security/security.h"
#include "passdb/lookup_sid.h"

/* Samba reports this as ACCESS_DENIED. Unlike EACCES and EPERM, it causes no retry as root. */
#define FINAL_REFUSAL EKEYREJECTED

static const struct security_unix_token *user_of(const vfs_handle_struct *handle)
{
	return handle->conn->session_info->unix_token;
}

bool cfs_is_user(const vfs_handle_struct *handle, uid_t uid)
{
	return user_of(handle)->uid == uid;
}

static bool is_member(const vfs_handle_struct *handle, gid_t gid)
{
	const struct security_unix_token *user = user_of(handle);

	for (uint32_t i = 0; i < user->ngroups; i++) {
		if (user->groups[i] == gid) {
			return true;
		}
	}
	return user->gid == gid;
}

/* Reports whether Samba's own rules decide, because of the share's options. */
static bool samba_decides(const vfs_handle_struct *handle)
{
	return !cfs_share(handle)->active ||
	       lp_parm_bool(SNUM(handle->conn), "claudefs", "dos filemode", false);
}

enum change { REFUSED, ALLOWED, NO_CHANGE };

/* Applies the rules of chown(2) and chmod(2) to a new security descriptor. */
static enum change check_change(vfs_handle_struct *handle, const SMB_STRUCT_STAT *st,
				uint32_t parts, const struct security_descriptor *sd)
{
	uid_t uid = st->st_ex_uid;
	gid_t gid = st->st_ex_gid;
	bool keeps_group;

	/* Samba takes a SID without an ID for that of the user. */
	if ((parts & SECINFO_OWNER) && sd->owner_sid != NULL && !sid_to_uid(sd->owner_sid, &uid)) {
		uid = user_of(handle)->uid;
	}
	if ((parts & SECINFO_GROUP) && sd->group_sid != NULL && !sid_to_gid(sd->group_sid, &gid)) {
		gid = user_of(handle)->gid;
	}
	keeps_group = gid == st->st_ex_gid;
	if (uid != st->st_ex_uid) {
		return REFUSED;
	}
	if (cfs_is_user(handle, uid)) {
		return keeps_group || is_member(handle, gid) ? ALLOWED : REFUSED;
	}
	return keeps_group && !(parts & ~(SECINFO_OWNER | SECINFO_GROUP)) ? NO_CHANGE : REFUSED;
}

/* Sets the entries of a directory's descriptor that apply to the directory itself. */
static NTSTATUS set_without_inheritance(vfs_handle_struct *handle, files_struct *dir,
					uint32_t parts, const struct security_descriptor *sd)
{
	struct security_descriptor *own = security_descriptor_copy(talloc_tos(), sd);
	uint32_t kept = 0;
	NTSTATUS status;

	if (own == NULL) {
		return NT_STATUS_NO_MEMORY;
	}
	for (uint32_t i = 0; i < own->dacl->num_aces; i++) {
		struct security_ace ace = own->dacl->aces[i];

		/* An editor may have merged an inheritable entry with one for the directory. */
		if (!(ace.flags & SEC_ACE_FLAG_INHERIT_ONLY)) {
			ace.flags &= ~CFS_INHERITABLE;
			own->dacl->aces[kept++] = ace;
		}
	}
	own->dacl->num_aces = kept;
	status = SMB_VFS_NEXT_FSET_NT_ACL(handle, dir, parts, own);
	TALLOC_FREE(own);
	return status;
}

NTSTATUS cfs_fset_nt_acl(vfs_handle_struct *handle, files_struct *fsp, uint32_t parts,
			 const struct security_descriptor *sd)
{
	struct cfs_share *share = cfs_share(handle);
	enum change change = ALLOWED;
	NTSTATUS status = vfs_stat_fsp(fsp); /* The owner may have changed since the open. */
	uid_t old_owner = fsp->fsp_name->st.st_ex_uid;

	if (!NT_STATUS_IS_OK(status)) {
		return status;
	}
	if (!cfs_is_user(handle, 0) && !share->inheriting && !samba_decides(handle)) {
		change = check_change(handle, &fsp->fsp_name->st, parts, sd);
	}
	share->keeps_stored_acl = change == NO_CHANGE;
	if (change != ALLOWED) {
		return change == NO_CHANGE ? NT_STATUS_OK : NT_STATUS_ACCESS_DENIED;
	}
	/* Clients write back the invented entries with any change. They must not become real. */
	if (cfs_inherits_only_invented(handle, fsp, sd)) {
		return set_without_inheritance(handle, fsp, parts, sd);
	}
	status = SMB_VFS_NEXT_FSET_NT_ACL(handle, fsp, parts, sd);
	if (NT_STATUS_IS_OK(status) && share->active && S_ISREG(fsp->fsp_name->st.st_ex_mode)) {
		cfs_update_fork(handle, fsp, old_owner);
	}
	return status;
}

/*
 * acl_xattr stores a Windows ACL after every successful cfs_fset_nt_acl. That would change what new
 * files inherit, so it must not happen for another user who has only confirmed the owner.
 */
int cfs_fsetxattr(vfs_handle_struct *handle, files_struct *fsp, const char *name, const void *value,
		  size_t size, int flags)
{
	if (cfs_share(handle)->keeps_stored_acl) {
		cfs_share(handle)->keeps_stored_acl = false;
		if (strcmp(name, "security.NTACL") == 0) {
			return 0;
		}
	}
	return SMB_VFS_NEXT_FSETXATTR(handle, fsp, name, value, size, flags);
}

/*
 * Reports whether to ignore new times and DOS attributes. Samba lets every writer set them, which
 * Windows programs rely on, but the writers of a sticky directory do not trust each other. An error
 * would fail the copy programs that set both on their destination directory.
 */
static bool ignores_attributes(const vfs_handle_struct *handle, const files_struct *fsp)
{
	const files_struct *file = fsp->base_fsp != NULL ? fsp->base_fsp : fsp;
	const SMB_STRUCT_STAT *st = &file->fsp_name->st;

	return S_ISDIR(st->st_ex_mode) && (st->st_ex_mode & S_ISVTX) &&
	       !cfs_is_user(handle, st->st_ex_uid) && !cfs_is_user(handle, 0) &&
	       !samba_decides(handle);
}

int cfs_fntimes(vfs_handle_struct *handle, files_struct *fsp, struct smb_file_time *times)
{
	return ignores_attributes(handle, fsp) ? 0 : SMB_VFS_NEXT_FNTIMES(handle, fsp, times);
}

NTSTATUS cfs_fset_dos_attributes(vfs_handle_struct *handle, files_struct *fsp, uint32_t dosmode)
{
	if (ignores_attributes(handle, fsp)) {
		return NT_STATUS_OK;
	}
	return SMB_VFS_NEXT_FSET_DOS_ATTRIBUTES(handle, fsp, dosmode);
}

int cfs_unlink_as_user(vfs_handle_struct *handle, files_struct *dirfsp,
		       const struct smb_filename *name, int flags)
{
	int ret = SMB_VFS_NEXT_UNLINKAT(handle, dirfsp, name, flags);
	bool refused = ret != 0 && (errno == EACCES || errno == EPERM);

	return refused && !samba_decides(handle) ? cfs_fail(FINAL_REFUSAL) : ret;
}

bool cfs_may_delete(vfs_handle_struct *handle, const struct smb_filename *name)
{
	struct stat st;
	bool refused = false;
	char *parent;

	/* A stream is a part of its file, and not an entry of the directory. */
	if (cfs_is_user(handle, 0) || samba_decides(handle) || is_named_stream(name)) {
		return true;
	}
	/* After any other error, the unlink itself decides. */
	if (!parent_dirname(talloc_tos(), name->base_name, &parent, NULL)) {
		return true;
	}
	if (faccessat(AT_FDCWD, parent, W_OK | X_OK, AT_EACCESS) != 0) {
		refused = errno == EACCES;
	} else if (!cfs_is_user(handle, name->st.st_ex_uid) && stat(parent, &st) == 0) {
		refused = (st.st_mode & S_ISVTX) && !cfs_is_user(handle, st.st_uid);
	}
	TALLOC_FREE(parent);
	return !refused;
}

/*
 * Samba grants Full Control only for rwx, but clients ask for it when they open their own files.
 * This adds the missing rights, none of which gives an owner more than a mount does.
 */
static NTSTATUS add_owner_rights(struct security_descriptor *sd)
{
	uint32_t rights = SEC_STD_WRITE_OWNER | SEC_FILE_EXECUTE | SEC_DIR_DELETE_CHILD;
	struct security_ace ace;

	init_sec_ace(&ace, sd->owner_sid, SEC_ACE_TYPE_ACCESS_ALLOWED, rights, 0);
	return security_descriptor_dacl_add(sd, &ace);
}

NTSTATUS cfs_fget_nt_acl(vfs_handle_struct *handle, files_struct *fsp, uint32_t parts,
			 TALLOC_CTX *mem_ctx, struct security_descriptor **sd)
{
	NTSTATUS status = SMB_VFS_NEXT_FGET_NT_ACL(handle, fsp, parts, mem_ctx, sd);
	const SMB_STRUCT_STAT *st = &fsp->fsp_name->st;
	bool lacks_rights;

	if (!NT_STATUS_IS_OK(status)) {
		return status;
	}
	cfs_share(handle)->translated = *sd;
	lacks_rights = cfs_is_user(handle, st->st_ex_uid) && S_ISREG(st->st_ex_mode) &&
		       (st->st_ex_mode & (S_IRUSR | S_IXUSR)) == S_IRUSR;
	/* Only an open sees them. A client would write them back, and make the file executable. */
	if (lacks_rights && (*sd)->owner_sid != NULL && (*sd)->dacl != NULL &&
	    cfs_request_is_open(handle->conn)) {
		return add_owner_rights(*sd);
	}
	return status;
}
