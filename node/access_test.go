package node

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// tlsCluster is a cluster with certificates in this process.
type tlsCluster struct {
	t     *testing.T
	addrs []string
	nodes []*Node
}

func startTLSCluster(t *testing.T, size int, options ...func(*Config)) *tlsCluster {
	t.Helper()
	c := &tlsCluster{t: t}
	c.addrs, c.nodes = startNodes(t, t.TempDir(), size, func(cfg *Config) {
		cfg.TLS, cfg.BootstrapToken = true, testSecret
		for _, set := range options {
			set(cfg)
		}
	})
	testkit.Eventually(t, "the cluster has formed", func() bool {
		for _, n := range c.nodes {
			if m := n.raft.Map(); m.CA == "" || len(m.Groups) == 0 || len(m.Devices) < 2*size {
				return false
			}
		}
		return true
	})
	return c
}

// leader waits until one of the nodes leads and answers queries.
func (c *tlsCluster) leader() (leader *Node) {
	testkit.Eventually(c.t, "a node leads", func() bool {
		for _, leader = range c.nodes {
			query := wire.QueryToPB(&cfs.Query{Kind: cfs.QuerySessions})
			if leader.raft.Leads() && c.root(leader).call(wire.OpQuery, query, nil) == nil {
				return true
			}
		}
		return false
	})
	return leader
}

// enrol returns a new identity with the role.
func (c *tlsCluster) enrol(role cfs.Role) *pki.Store {
	c.t.Helper()
	var reply wirepb.AdminReply
	req := &wirepb.Admin{Verb: uint32(wire.VerbTokenCreate), Role: uint32(role)}
	if err := c.root(c.leader()).call(wire.OpAdmin, req, &reply); err != nil {
		c.t.Fatal(err)
	}
	return c.enrolWith(reply.Token)
}

func (c *tlsCluster) enrolWith(token string) *pki.Store {
	c.t.Helper()
	store, err := pki.OpenStore(c.t.TempDir())
	if err == nil {
		err = client.Enrol(c.t.Context(), client.Enrolment{Network: testNetwork, Store: store, Servers: c.addrs, Token: token, Name: "test"})
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return store
}

// peer sends requests to one node, each on a new connection.
type peer struct {
	t    *testing.T
	addr string
	cfg  wire.DialConfig
}

// root is an administrator on the node's unix socket.
func (c *tlsCluster) root(n *Node) peer { return peer{t: c.t, addr: "unix:" + n.dir.file(socketFile)} }

// as is the holder of an identity.
func (c *tlsCluster) as(id *pki.Store, n *Node) peer {
	hello := wire.Identity{NodeID: id.Identity().Who.Node}
	return peer{c.t, n.cfg.Listen, wire.DialConfig{Hello: hello, TLS: client.Secured(id, time.Now)}}
}

func (p peer) call(op wire.Op, req, resp proto.Message, payload ...[]byte) error {
	ctx, cancel := context.WithTimeout(p.t.Context(), testPatience)
	defer cancel()
	p.cfg.Network = testNetwork
	conn, err := wire.Dial(ctx, p.addr, p.cfg)
	if err != nil {
		p.t.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.Call(ctx, op, req, payload, resp, bytes.Repeat([]byte{0}, cfs.BlockSize))
	return err
}

// command returns the kind of the reply as an error, unless it is cfs.KindOK.
func (p peer) command(c *cfs.Command) (*cfs.Reply, error) {
	var m wirepb.Reply
	if err := p.call(wire.OpCommand, wire.CommandToPB(c), &m); err != nil {
		return nil, err
	}
	reply, err := wire.ReplyFromPB(&m)
	if err == nil && reply.Kind != cfs.KindOK {
		err = reply.Kind
	}
	return reply, err
}

func (p peer) openSession(op cfs.Op) cfs.SessionID {
	p.t.Helper()
	op.Kind = cfs.OpOpenSession
	reply, err := p.command(&cfs.Command{Ops: []cfs.Op{op}})
	if err != nil {
		p.t.Fatal(err)
	}
	return reply.Results[0].Session
}

// accessTable has a row for every request, and a column for every role. A letter means that the
// role may send the request: No certificate, Monitor, Client, Gateway, Administrator, Server, and
// a client whose grant Writes or only Reads.
const accessTable = `
	wire hello              NMCGASWR
	wire ping               NMCGASWR
	wire enrol              NMCGASWR
	wire status             -MCGAS--
	wire query              -MCGASWR
	wire keys               -MCGASWR
	wire inspect            -M--AS--
	wire top                -M--AS--
	wire replication        -M--AS--
	wire fetch_state        -----S--
	wire restripe           -----S--
	wire put_shard          --CGASWR
	wire get_shard          --CGASWR
	wire delete_shards      --CGASWR
	wire report_shard       --CGASWR
	wire command            --CGASWR
	wire heartbeat          --CGASWR
	wire watch              --CGASWR
	wire wait_lock          --CGASWR
	wire slow               --CGASWR
	wire gateways           ---GAS--
	wire access_keys        ----AS--
	wire backup             ----AS--
	wire volumes            ----AS--
	wire list_shards        ----AS--
	wire admin              ----AS--
	wire check_state        ----AS--
	wire trace              ----AS--
	wire monitor            ----AS--
	wire space              ----AS--
	wire use                ----AS--
	wire bench              ----AS--
	wire raft               -----S--
	wire snapshot           -----S--

	heartbeat node          -----S--
	heartbeat replica       -----S--

	keys GROUPS             --CGASWR
	keys ACCESS             -----S--
	keys ROTATE             ----AS--

	replication WAIT        ----AS--
	replication CONFLICTS   ----AS--
	replication TRACE       ----AS--
	replication PAIR        ----AS--
	replication UNPAIR      ----AS--
	replication PAUSE       ----AS--
	replication RESUME      ----AS--
	replication PROMOTE     ----AS--
	replication RESOLVE     ----AS--
	replication DEMOTE      ----AS--
	replication SET         ----AS--

	access_keys GET         ---GA---
	access_keys ADD         ----AS--
	access_keys REMOVE      ----AS--

	verb 1                  ----AS--   device add
	verb 2                  ----AS--   device remove
	verb 3                  ----AS--   job pause
	verb 4                  ----AS--   job resume
	verb 5                  ----AS--   job cancel
	verb 6                  ----AS--   job rate
	verb 7                  ----AS--   scrub
	verb 8                  ----AS--   reconcile
	verb 9                  ----AS--   node drain
	verb 10                 ----AS--   node remove
	verb 11                 ----AS--   voter add
	verb 12                 ----AS--   voter remove
	verb 13                 ----AS--   voter replace
	verb 14                 ----AS--   token create
	verb 15                 ----AS--   token remove
	verb 16                 ----AS--   revoke
	verb 17                 ----AS--   session expire
	verb 18                 ----AS--   journal add
	verb 19                 ----AS--   journal remove
	verb 20                 ----AS--   upgrade finish
	verb 21                 ----AS--   redundancy set
	verb 22                 ----AS--   release reclaim
	verb 23                 ----AS--   assign slot
	verb 24                 ----AS--   job rebalance
	verb 25                 ----AS--   shared-writes set
	verb 26                 ----AS--   node ok-to-stop
	verb 27                 ----AS--   node maintenance
	verb 28                 ----AS--   grant create
	verb 29                 ----AS--   grant set
	verb 30                 ----AS--   grant remove
	verb 31                 ----AS--   client limit set
	verb 32                 ----AS--   health mute
	verb 33                 ----AS--   health unmute
	verb 34                 ----AS--   clock reset

	query statfs            -MCGASWR
	query map               -MCGASWR
	query usage             -M--AS--
	query consumers         -M--AS--
	query lookup            --CGASWR
	query getattr           --CGASWR
	query readdir           --CGASWR
	query readlink          --CGASWR
	query getxattr          --CGASWR
	query listxattr         --CGASWR
	query extents           --CGASWR
	query getlock           --CGASWR
	query lookupfold        --CGASWR
	query leaserange        --CGASWR
	query retain            --CGASWR
	query servicerecords    ---GAS--
	query snapshots         --CGASWR
	query feed              ----AS--
	query stripes           ----AS--
	query fates             ----AS--
	query windows           ----AS--
	query journal           ----AS--
	query sessions          ----AS--
	query tokens            ----AS--
	query enrolled          ----AS--
	query revoked           ----AS--
	query volumes           ----AS--
	query schedules         ----AS--
	query backups           ----AS--
	query scan              ----AS--
	query relocations       ----AS--
	query grants            ----AS--
	query ownerquotas       --CGASWR
	query grouprows         ----AS--
	query inodes            --CGASWR

	op open_session         --CGASWR
	op create               --CGASWR
	op link                 --CGASWR
	op unlink               --CGASWR
	op rmdir                --CGASWR
	op rename               --CGASWR
	op setattr              --CGASWR
	op setxattr             --CGASWR
	op removexattr          --CGASWR
	op write                --CGASWR
	op release              --CGASWR
	op surrender            --CGASWR
	op set_range_holder     --CGASWR
	op lock                 --CGASWR
	op grant_inos           --CGASWR
	op acquire              --CGASWR
	op acquire_file         --CGASWR
	op service              ---GAS--
	op swap                 ----AS--
	op relocate             ----AS--
	op set_consumer         ----AS--
	op feed_done            -----S--
	op fill_done            -----S--
	op set_ca               -----S--
	op reap                 --------
	op expire_session       --------
	op set_node             --------
	op set_device           --------
	op set_groups           --------
	op drop_groups          --------
	op set_job              --------
	op drop_consumer        --------
	op remove_node          --------
	op add_token            --------
	op use_token            --------
	op revoke               --------
	op set_replica          --------
	op set_level            --------
	op set_settings         --------
	op add_access_key       --------
	op remove_access_key    --------
	op set_volume           --------
	op remove_volume        --------
	op create_snapshot      --------
	op delete_snapshot      --------
	op set_schedule         --------
	op set_backup           --------
	op drop_backup          --------
	op suspend_session      --------
	op set_inline_limit     --------
	op add_data_key         --------
	op set_replication      --------
	op set_grant            --------
	op set_client_limit     --------
	op set_owner_quota      --------
	op checkpoint           --------
	op set_mute             --------
	op merge_policy         --------
	op replay               --------
	op note_use_gap         --------
	op mark_overdue         --------
	op reset_time           --------
	op replicate            -----S--
	op merge                -----S--
	op stage                -----S--
`

// request is a row of accessTable. Its body lacks valid arguments, so it changes nothing.
type request struct {
	op   wire.Op
	body proto.Message
}

// allRequests returns every request that the server knows, by the name of its row.
func allRequests(admin peer) map[string]request {
	all := map[string]request{
		"heartbeat node":    {wire.OpHeartbeat, &wirepb.Heartbeat{Node: &wirepb.Node{Id: 9}}},
		"heartbeat replica": {wire.OpHeartbeat, &wirepb.Heartbeat{Replica: &wirepb.Replica{}}},
	}
	for op := wire.Op(1); !strings.HasPrefix(op.String(), "op_"); op++ {
		all["wire "+op.String()] = request{op, &wirepb.Empty{}}
	}
	for _, action := range []wirepb.AccessKeys_Action{wirepb.AccessKeys_GET, wirepb.AccessKeys_ADD, wirepb.AccessKeys_REMOVE} {
		all["access_keys "+action.String()] = request{wire.OpAccessKeys, &wirepb.AccessKeys{Action: action}}
	}
	for _, action := range []wirepb.Keys_Action{wirepb.Keys_GROUPS, wirepb.Keys_ROTATE, wirepb.Keys_ACCESS} {
		all["keys "+action.String()] = request{wire.OpKeys, &wirepb.Keys{Action: action}}
	}
	for action := wirepb.Replication_WAIT; wirepb.Replication_Action_name[int32(action)] != ""; action++ {
		all["replication "+action.String()] = request{wire.OpReplication, &wirepb.Replication{Action: action}}
	}
	for verb := uint32(1); verb < 64; verb++ {
		req := &wirepb.Admin{Verb: verb}
		if cfs.KindOf(admin.call(wire.OpAdmin, req, nil)) != cfs.Unsupported {
			all[fmt.Sprint("verb ", verb)] = request{wire.OpAdmin, req}
		}
	}
	for kind := cfs.QueryKind(1); kind.Valid(); kind++ {
		all["query "+kind.String()] = request{wire.OpQuery, wire.QueryToPB(&cfs.Query{Kind: kind, Name: "x"})}
	}
	for kind := cfs.OpKind(1); kind.Valid(); kind++ {
		cmd := &cfs.Command{Ops: []cfs.Op{{Kind: kind}}}
		all["op "+kind.String()] = request{wire.OpCommand, wire.CommandToPB(cmd)}
	}
	return all
}

// TestAccessTable sends every request with every role's certificate to a running server.
func TestAccessTable(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testAccessTable)
}

func testAccessTable(t *testing.T) {
	c := startTLSCluster(t, 1)
	n := c.leader()
	trustAny := func([]*x509.Certificate) (cfs.Principal, error) { return cfs.Principal{}, nil }
	const columns = "NMCGASWR"
	peers := [len(columns)]peer{
		{t, n.cfg.Listen, wire.DialConfig{TLS: &wire.TLS{Config: pki.Anonymous, Judge: trustAny}}},
		c.as(c.enrol(cfs.RoleMonitor), n),
		c.as(c.enrol(cfs.RoleClient), n),
		c.as(c.enrol(cfs.RoleGateway), n),
		c.as(c.enrol(cfs.RoleAdmin), n),
		c.as(n.trust.store, n),
		c.as(c.grant(admin.Grant{Name: "w", ReadWrite: []string{"/"}}), n),
		c.as(c.grant(admin.Grant{Name: "r", ReadOnly: []string{"/"}}), n),
	}
	if next := cfs.Role(strings.Index(columns, "W")); next.String() != cfs.RoleNone.String() {
		t.Errorf("role %s has no column", next)
	}
	requests := allRequests(c.root(n))
	for line := range strings.Lines(accessTable) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		name, want := fields[0]+" "+fields[1], fields[2]
		req, ok := requests[name]
		if !ok {
			t.Errorf("%s: the server has no such request", name)
			continue
		}
		delete(requests, name)
		got := []byte(columns)
		var errs []error
		for i, p := range peers {
			err := p.call(req.op, req.body, nil)
			if errs = append(errs, err); cfs.KindOf(err) == cfs.Denied {
				got[i] = '-'
			}
		}
		if string(got) != want {
			t.Errorf("%s: allowed for %s, want %s: %q", name, got, want, errs)
		}
	}
	for name := range requests {
		t.Errorf("%s has no row in accessTable", name)
	}
}
