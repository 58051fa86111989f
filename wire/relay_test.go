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
		cfg := DialConfig{Network: testNetwork, Hello: Identity{ClusterID: "test"}}
		socket, err := cfg.dial(t.Context(), via)
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		_, _, err = handshake(t.Context(), socket, &frameReader{}, via, cfg, connOptional, to)
		return err
	}
	if err := ask(relay, allowed); err != nil {
		t.Error(err)
	}
	deniedIn(t, "another address", ask(relay, other), "does not relay")
	deniedIn(t, "a server without a policy", ask(other, allowed), "does not relay")
}
