package permissions

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

// s3FrontEnd starts a gateway whose buckets are the directories in the root.
func s3FrontEnd(t *testing.T, c *cluster.Cluster) frontEnd {
	gateway, err := c.StartS3(t.Context(), "s3", "")
	must(t, err)
	clients := map[uint32]*s3client.Client{}
	for _, u := range append(users, root) {
		var key struct {
			ID     string `json:"access_key_id"`
			Secret string `json:"secret_access_key"`
		}
		args := []string{"s3key", "create", "--uid", fmt.Sprint(u.id), "--gid", fmt.Sprint(u.id)}
		for _, team := range u.teams {
			args = append(args, "--gid", fmt.Sprint(team))
		}
		must(t, c.AdminJSON(t.Context(), &key, args...))
		clients[u.id] = s3client.New(gateway.Addr, key.ID, key.Secret)
		t.Cleanup(clients[u.id].Close)
	}
	apply := func(tr *trial, dir string) error {
		r := map[operation]s3client.Request{
			opRead: {Method: http.MethodGet, Path: oldName}, opReplace: {Method: http.MethodPut, Path: oldName},
			opDelete: {Method: http.MethodDelete, Path: oldName}, opCreate: {Method: http.MethodPut, Path: newName},
			opMkdir: {Method: http.MethodPut, Path: newName + "/"},
		}[tr.op]
		if tr.op == opDelete && tr.old.isDir {
			r.Path += "/"
		}
		r.Path = "/" + dir + "/" + r.Path
		return errOf(clients[tr.caller.id].Do(t.Context(), r))
	}
	return frontEnd{
		name: "S3", lacks: []operation{opWrite, opRename, opCopy, opChmod, opAddExec, opSetACL, opGrant, opChown, opChgrp},
		apply: apply, refuses: func(err error) bool { return strings.Contains(err.Error(), "AccessDenied") },
	}
}
