/*
 * Finds out which previous version the running request asks for.
 *
 * Samba 4.17 passes that time only with the last component of a path. It resolves the directories
 * before it, and every other spelling of a name, in the live tree. Without the request's time,
 * clients could not open the files of a directory that has since been deleted or renamed.
 * Later versions omit the time only when they look for another spelling in the share's root.
 *
 * SPDX-License-Identifier: GPL-3.0-or-later
 */

#include "module.h"
#include "smbd/globals.h"

/* The offsets of two fields in the body of a CREATE request (MS-SMB2 2.2.13). */
#define CONTEXTS_OFFSET 0x30
#define CONTEXTS_LENGTH 0x34

/* A request gets its completion callback only when it returns to the event loop. */
static bool is_running_create(struct smbd_smb2_request *req, const connection_struct *conn)
{
	return req->subreq != NULL && req->tcon == conn->tcon &&
	       tevent_req_callback_data_void(req->subreq) == NULL &&
	       SVAL(SMBD_SMB2_IN_HDR_PTR(req), SMB2_HDR_OPCODE) == SMB2_OP_CREATE;
}

static NTTIME parse_twrp(struct smbd_smb2_request *req)
{
	const uint8_t *body = SMBD_SMB2_IN_BODY_PTR(req);
	size_t start = SMB2_HDR_BODY + SMBD_SMB2_IN_BODY_LEN(req);
	size_t size = SMBD_SMB2_IN_DYN_LEN(req);
	size_t offset = IVAL(body, CONTEXTS_OFFSET);
	size_t length = IVAL(body, CONTEXTS_LENGTH);
	struct smb2_create_blobs blobs = {0};
	struct smb2_create_blob *blob = NULL;
	TALLOC_CTX *frame;
	DATA_BLOB contexts;
	NTTIME twrp;

	if (length == 0 || offset < start || length > size || offset - start > size - length) {
		return 0;
	}
	frame = talloc_stackframe();
	contexts = data_blob_const(SMBD_SMB2_IN_DYN_PTR(req) + (offset - start), length);
	if (NT_STATUS_IS_OK(smb2_create_blob_parse(frame, contexts, &blobs))) {
		blob = smb2_create_blob_find(&blobs, SMB2_CREATE_TAG_TWRP);
	}
	twrp = blob != NULL && blob->data.length == sizeof(twrp) ? BVAL(blob->data.data, 0) : 0;
	TALLOC_FREE(frame);
	return twrp;
}

/* Returns the number of CREATE requests that seem to be running, and the last of them. */
static size_t find_running(const connection_struct *conn, struct smbd_smb2_request **running)
{
	size_t count = 0;

	/* An SMB1 connection has no requests in these lists. */
	if (conn->sconn == NULL || conn->sconn->client == NULL) {
		return 0;
	}
	for (struct smbXsrv_connection *c = conn->sconn->client->connections; c; c = c->next) {
		for (struct smbd_smb2_request *req = c->smb2.requests; req; req = req->next) {
			if (is_running_create(req, conn)) {
				*running = req;
				count++;
			}
		}
	}
	return count;
}

NTTIME cfs_request_twrp(const connection_struct *conn)
{
	struct smbd_smb2_request *running = NULL;

	/* A deferred open looks the same just before it is retried. */
	return find_running(conn, &running) == 1 ? parse_twrp(running) : 0;
}

bool cfs_request_is_open(const connection_struct *conn)
{
	struct smbd_smb2_request *running = NULL;

	return find_running(conn, &running) > 0;
}
