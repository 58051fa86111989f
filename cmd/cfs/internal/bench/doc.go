// Package bench measures a cluster's hardware for "cfs admin bench".
//
//	result, err := bench.Run(ctx, cfg)
//	fmt.Println(result.Outliers, result.Limit)
//
// All servers run each step at the same time, and the number of steps is bounded, so the duration
// does not depend on the cluster's size. servers.go and client.go measure, and judge.go compares.
package bench
