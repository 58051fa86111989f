package clusterfault

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/claudefs/claudefs/internal/verify/nemesis"
)

// Partition cuts a server off from the others, but not from the clients. Like OneWay, Bridge and
// Isolate, it needs Spec.Namespaces.
func (n Nodes) Partition() nemesis.Fault {
	return n.fault("partition", func(ctx context.Context, id int, _ *rand.Rand) error {
		return errors.Join(n.c.Cut(ctx, id, n.others(id)...), n.dropOutbound(ctx, id))
	}, n.restoreLinks)
}

// OneWay drops either what a server receives from the others or what it sends to them.
func (n Nodes) OneWay() nemesis.Fault {
	return n.fault("cut one direction of", func(ctx context.Context, id int, rng *rand.Rand) error {
		if rng.IntN(2) == 0 {
			return n.c.Cut(ctx, id, n.others(id)...)
		}
		return n.dropOutbound(ctx, id)
	}, n.restoreLinks)
}

// Bridge cuts the link between a server and one other. The rest still reach both.
func (n Nodes) Bridge() nemesis.Fault {
	return n.fault("cut one link of", func(ctx context.Context, id int, rng *rand.Rand) error {
		other := n.others(id)[rng.IntN(n.c.Nodes()-1)]
		return errors.Join(n.c.Cut(ctx, id, other), n.c.Cut(ctx, other, id))
	}, n.restoreLinks)
}

// Isolate cuts a server off from the others and from the clients.
func (n Nodes) Isolate() nemesis.Fault {
	return n.fault("isolate", func(ctx context.Context, id int, _ *rand.Rand) error { return n.c.Isolate(ctx, id) }, n.c.Rejoin)
}

func (n Nodes) dropOutbound(ctx context.Context, id int) (err error) {
	for _, other := range n.others(id) {
		err = errors.Join(err, n.c.Cut(ctx, other, id))
	}
	return err
}

func (n Nodes) restoreLinks(ctx context.Context, _ int) (err error) {
	for id := 1; id <= n.c.Nodes(); id++ {
		err = errors.Join(err, n.c.Mend(ctx, id))
	}
	return err
}
