package wire

import "testing"

func TestRelayNeedsPermission(t *testing.T) {
	_, allowed := serve(t, "tcp", ServerConfig{Handler: echo(t)})
	_, other := serve(t, "tcp", ServerConfig{Handler: echo(t)})
	_, relay := serve(t, "tcp", ServerConfig{
		Handler: echo(t), Network: testNetwork,
		Relay: func(_ *Peer, addr string) bool { return addr == allowed },
	})
	ask := func(via, to string) error {
		c, err := Dial(t.Context(), via, DialConfig{Network: testNetwork, Hello: Identity{ClusterID: "test"}, relayTo: to})
		if err == nil {
			c.Close()
		}
		return err
	}
	if err := ask(relay, allowed); err != nil {
		t.Error(err)
	}
	deniedIn(t, "another address", ask(relay, other), "does not relay")
	deniedIn(t, "a server without a policy", ask(other, allowed), "does not relay")
}
