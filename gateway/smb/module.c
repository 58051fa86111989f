/*
 * Registers vfs_claudefs with Samba.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"

static const struct vfs_fn_pointers functions = {
	.connect_fn = cfs_connect,
	.create_file_fn = cfs_create_file,
	.get_real_filename_at_fn = cfs_get_real_filename_at,

	.fget_nt_acl_fn = cfs_fget_nt_acl,
	.fset_nt_acl_fn = cfs_fset_nt_acl,
	.fsetxattr_fn = cfs_fsetxattr,
	.fntimes_fn = cfs_fntimes,
	.fset_dos_attributes_fn = cfs_fset_dos_attributes,

	.file_id_create_fn = cfs_file_id_create,
	.fget_dos_attributes_fn = cfs_fget_dos_attributes,

	.fs_capabilities_fn = cfs_fs_capabilities,
	.offload_read_send_fn = cfs_offload_read_send,
	.offload_write_send_fn = cfs_offload_write_send,
	.strict_lock_check_fn = cfs_strict_lock_check,

	.get_shadow_copy_data_fn = cfs_get_shadow_copy_data,
	.openat_fn = cfs_openat,
	.stat_fn = cfs_stat,
	.lstat_fn = cfs_lstat,
	.fstatat_fn = cfs_fstatat,
	.readlinkat_fn = cfs_readlinkat,
	.chdir_fn = cfs_chdir,
	.realpath_fn = cfs_realpath,
	.disk_free_fn = cfs_disk_free,

	.mkdirat_fn = cfs_mkdirat,
	.mknodat_fn = cfs_mknodat,
	.symlinkat_fn = cfs_symlinkat,
	.unlinkat_fn = cfs_unlinkat,
	.renameat_fn = cfs_renameat,
	.linkat_fn = cfs_linkat,
	.lchown_fn = cfs_lchown,
};

/* Reports whether running is the version that the module was built for, plus any vendor suffix. */
static bool built_for(const char *running)
{
	size_t length = strlen(SAMBA_VERSION_OFFICIAL_STRING);

	return strncmp(running, SAMBA_VERSION_OFFICIAL_STRING, length) == 0 &&
	       (running[length] == '\0' || running[length] == '-');
}

/*
 * Samba registers its built-in modules on first use, but only if no other module is registered.
 * "preload modules" loads this one earlier than that, so it has to trigger the first use itself.
 */
static bool register_builtin_modules(void)
{
	connection_struct *conn = talloc_zero(NULL, connection_struct);
	bool ok = conn != NULL && vfs_init_custom(conn, DEFAULT_VFS_MODULE_NAME);

	talloc_free(conn);
	return ok;
}

__attribute__((visibility("default"))) NTSTATUS samba_init_module(TALLOC_CTX *mem_ctx);

NTSTATUS samba_init_module(TALLOC_CTX *mem_ctx)
{
	(void)mem_ctx;
	if (!built_for(samba_version_string())) {
		DBG_ERR("claudefs: the module was built for Samba %s, but this is Samba %s: "
			"rebuild it with \"make smb\", or install the matching package\n",
			SAMBA_VERSION_OFFICIAL_STRING, samba_version_string());
		return NT_STATUS_REVISION_MISMATCH;
	}
	if (!register_builtin_modules()) {
		return NT_STATUS_INTERNAL_ERROR;
	}
	return smb_register_vfs(SMB_VFS_INTERFACE_VERSION, "claudefs", &functions);
}
