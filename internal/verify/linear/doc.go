// Package linear checks that the clients of one cluster see a linearizable file system.
//
//	w := linear.NewWork(cfs.RootIno, clients)
//	w.Run(ctx, seed) // the caller injects faults meanwhile
//	err := errors.Join(w.Err(), w.History().Check(time.Minute).Err())
//
// The clients send random requests to a world: a directory, two registers and a lock. These are the
// world's parts. Porcupine (https://github.com/anishathalye/porcupine) checks the history of each
// part against a model. Its search is exponential in the number of concurrent requests, so the
// clients move on to a new world at short intervals.
//
// If a client does not learn the outcome of a request, the request stays open: it may take effect
// at any later time, or never.
package linear
