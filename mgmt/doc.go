// Package mgmt runs the management server of "cfs mgmt", and has a client for it.
//
// The server keeps a Parquet index of the namespace, answers queries over it, and serves the HTTP
// API and the dashboard. It uses the cluster only through package admin, so the file system works
// the same without it.
//
//	s, err := mgmt.New(mgmt.Config{
//		StateDir: "/var/lib/claudefs/mgmt-state",
//		Connect: func(context.Context) (*admin.Client, error) {
//			return admin.New(admin.Config{Servers: servers, TLS: identity.TLS(store)})
//		},
//	})
//	...
//	err = s.Run(ctx)
//
// A [Client] connects through HTTPS with a token, or through the server's unix socket as the
// process's own user. docs/reference/api.md describes the API, and docs/openapi.json specifies it.
package mgmt
