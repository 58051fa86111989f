// Package policy keeps the quotas and grants of two sites equal, or compares them.
//
// Each site's leader runs a [Merger], and answers the other one's requests with [Serve]:
//
//	m := policy.NewMerger(cfg)
//	go m.Run(ctx)
//	err := m.Await(ctx, state) // before applying what the peer has sent in that state
//
// The merger has a copy of the peer's policies in memory. It fetches all of them once, and then
// follows the peer's list of changes. A round fetches, and then merges each key that has changed at
// either site. If the sites keep separate policies, it only records which keys differ.
//
// A policy has a version vector. The one that includes the other wins. Otherwise the two are
// concurrent, and both sites compute the narrower value.
//
// Policies do not travel in the stream of the namespace, which a sync applies out of order. Two
// rules order them against it instead. Each response of the stream carries the state of the peer's
// policies, and waits for a round that has seen it, so a grant loses access before any later data
// arrives. A grant gains access only when the stream has passed the position at which the peer
// granted it.
package policy
