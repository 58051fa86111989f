// Package identity obtains, finds and renews the certificate with which a machine connects to a
// cluster. Mounts, servers, gateways and administration tools all use it.
//
//	store, err := identity.Locator{Token: token}.Open(ctx, servers, "")
//	if err != nil {
//		return err
//	}
//	c, err := client.New(ctx, client.Config{Servers: servers, TLS: identity.TLS(store)})
//	if err != nil {
//		return err
//	}
//	go identity.KeepRenewed(ctx, identity.Enrolment{Store: store}, c.Servers)
//
// An identity is a private key, a certificate and the cluster's CA certificate, kept in a
// directory (a pki.Store). Enrolment exchanges a token for a certificate. Several processes may
// share a directory: enrolment and renewal hold its file lock.
package identity
