package reconcile

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/printable"
)

const (
	unknown = "unknown"
	// siteTimeout limits one pass of a site's loop. A step that takes longer is repeated.
	siteTimeout = 2 * time.Minute
	// unreadyAlarm is how long a site may be unready while none of its jobs advances.
	unreadyAlarm = 5 * time.Minute
)

// site is the loop that manages one site.
type site struct {
	w            *watcher
	name         string
	unreadySince time.Time
	jobBytes     uint64 // what the site's jobs had done at the last pass
}

// pass returns the time until the next one.
func (s *site) pass(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	report := SiteStatus{Name: s.name, Health: unknown, Replication: unknown}
	if err := s.advance(ctx, &report); err != nil {
		report.Problem = printable.Error(err)
	}
	report.Replacing = s.w.tag(replacingTag(s.name))
	s.w.mu.Lock()
	s.w.sites[s.name] = report
	s.w.mu.Unlock()

	// A missing or unreachable host has its own warning or alarm.
	alarm := ""
	switch {
	case report.Problem == "" || s.w.state() != StateUp || !s.w.complete():
		s.unreadySince = time.Time{}
	case s.unreadySince.IsZero():
		s.unreadySince = time.Now()
	case time.Since(s.unreadySince) > unreadyAlarm:
		alarm = s.name + " makes no progress: " + report.Problem
	}
	s.w.setAlarm(s.name, alarm)
	if report.Problem != "" {
		return hostInterval
	}
	return siteInterval
}

// advance takes the next step. It returns nil if the site is ready, and otherwise the reason.
func (s *site) advance(ctx context.Context, report *SiteStatus) error {
	if s.w.state() != StateUp {
		s.w.setAlarm(s.name+" quorum", "")
		s.w.setAlarm(s.name+" losses", "")
		s.w.setAlarm(s.name+" notices", "")
		return errors.New("the cluster is down")
	}
	if !s.w.listed() {
		return errors.New("the instances are not listed yet")
	}
	status, err := s.w.survey(ctx, s.name)
	if status != nil {
		report.Health = string(status.Health.State)
		if hasLeader(status) {
			report.Replication = string(replicationState(status))
			s.noteProgress(status)
		}
	}
	if s.w.tag(foundedTag(s.name)) == "" {
		if err := s.found(ctx, status); err != nil {
			return err
		}
	}
	if err := s.evacuate(ctx, status); err != nil {
		return err
	}
	if replaceErr := s.replace(ctx, status); replaceErr != nil {
		return replaceErr
	}
	switch {
	case err != nil:
		return err
	case s.w.tag(pairedTag) == "" && s.name == topology.SiteB && hasLeader(status):
		if err := s.pair(ctx, status); err != nil {
			return fmt.Errorf("pair the sites: %w", err)
		}
	}
	switch {
	case status.Health.State != admin.Healthy:
		return errors.New(strings.Join(status.Health.Problems, "; "))
	case replicationState(status) != admin.ReplicationStreaming:
		return fmt.Errorf("replication is %s", replicationState(status))
	}
	return nil
}

// noteProgress postpones the alarm while a rebuild or a sync advances.
func (s *site) noteProgress(status *admin.Status) {
	var done uint64
	for _, job := range status.Jobs {
		done += job.Done
	}
	if r := status.Replication; replicationState(status) == admin.ReplicationSyncing {
		done += r.Incoming.TransferredBytes + r.Outgoing.TransferredBytes
	}
	if done != s.jobBytes {
		s.jobBytes, s.unreadySince = done, time.Time{}
	}
}

func replicationState(s *admin.Status) admin.ReplicationState {
	if s.Replication == nil {
		return admin.ReplicationUnpaired
	}
	return s.Replication.State
}

// found takes the next step of the founding, and returns nil if that was the last. status may be
// nil.
func (s *site) found(ctx context.Context, status *admin.Status) error {
	s.w.founding.Lock()
	defer s.w.founding.Unlock()
	founders, members := map[string]string{}, map[string]string{foundedTag(s.name): strings.ToLower(rand.Text())}
	servers := s.w.Topology.Servers(s.name)
	for _, n := range servers {
		inst, reachable := s.w.reachable(n.Name)
		switch founder := s.w.tag(founderTag(n.Name)); {
		case !reachable:
			return fmt.Errorf("waiting for %s", n.Name)
		case founder == "":
			founders[founderTag(n.Name)] = inst.ID
		case founder != inst.ID:
			return fmt.Errorf("%s was lost during the founding", n.Name)
		}
		members[memberTag(n.Name)] = inst.ID
	}
	waiting := errors.New("waiting for the servers to join")
	if len(founders) > 0 {
		if err := s.w.setTags(ctx, founders); err != nil {
			return err
		}
		return waiting
	}
	if status == nil || !hasLeader(status) || status.Health.State != admin.Healthy || len(status.Nodes) < len(servers) ||
		slices.ContainsFunc(status.Nodes, func(n admin.Node) bool { return !hasWorkingDevice(status, n.ID) }) {
		return waiting
	}
	if err := s.w.setTags(ctx, members); err != nil {
		return err
	}
	s.w.Log.Info("founded the site", "site", s.name)
	return nil
}

// pair makes site B, whose status is given, the peer of site A.
func (s *site) pair(ctx context.Context, status *admin.Status) error {
	if state := replicationState(status); state != admin.ReplicationStreaming && state != admin.ReplicationSyncing {
		if err := s.exchangeTokens(ctx); err != nil {
			return err
		}
	}
	s.w.Log.Info("paired the sites")
	return s.w.setTags(ctx, map[string]string{pairedTag: "yes"})
}

func (s *site) exchangeTokens(ctx context.Context) error {
	conduit, ok := s.w.running(s.w.Topology.First(topology.Conduit).Name, topology.ConduitService)
	if !ok || s.w.tag(foundedTag(topology.SiteA)) == "" {
		return fmt.Errorf("waiting for the conduit and %s", topology.SiteA)
	}
	tokens := map[string][]byte{}
	for _, site := range topology.Sites {
		token, err := provider.Output(ctx, conduit, "cfs-conduit", "token", site, "--secret", "@"+topology.ConduitSecretFile)
		if err != nil {
			return err
		}
		tokens[site] = token
	}
	var invitation admin.Pairing
	err := s.w.admin(ctx, topology.SiteA, tokens[topology.SiteA], &invitation, "replication", "pair", "--conduit-token", "@/dev/stdin")
	if err != nil {
		return err
	}
	// The command reads two secrets, so one of them goes through a file.
	const tokenFile = topology.StateDir + "/conduit-token"
	h, err := s.w.contact(topology.SiteB)
	if err == nil {
		err = provider.WriteFile(ctx, h, tokenFile, tokens[topology.SiteB])
	}
	if err != nil {
		return err
	}
	_, err = provider.Pipe(ctx, h, []byte(invitation.Token),
		adminCommand("replication", "pair", "--conduit-token", "@"+tokenFile, "--token", "@/dev/stdin")...)
	return err
}
