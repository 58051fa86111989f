// Package auth issues the cluster's credentials, and authorizes decoded requests.
//
// A machine enrols by exchanging a single-use token for a certificate, which states its role. The
// leader consumes the token through the log, and signs with the CA's key, which is in the state. A
// data key encrypts file data, and is stored wrapped by the master key that every server is given.
//
//   - [Service] serves enrolment, tokens, revocation, S3 access keys and gateway keys. All its
//     state is replicated, so one Service lasts as long as its node.
//   - [DataKeys] rotates and wraps the data keys during one term.
//   - [SessionKeys] binds each session to the key that opened it, during one term.
//   - [CheckRole], [CheckQuery] and [CheckOps] decide which requests a role may send.
//
// For example:
//
//	s := auth.New(log, cfg)
//	created, err := s.CreateToken(ctx, &wirepb.Admin{Role: uint32(cfs.RoleClient)})
//	response, err := s.ServeEnrol(ctx, request) // The request carries created.Token.
//
// All types are safe for concurrent use.
package auth
