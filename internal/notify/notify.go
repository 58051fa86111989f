// Package notify provides a condition variable that can be used in a select statement.
//
// A waiter calls Next before it checks its condition, so that it cannot miss a change:
//
//	for {
//		changed := n.Next()
//		if done() {
//			return nil
//		}
//		select {
//		case <-changed:
//		case <-ctx.Done():
//			return ctx.Err()
//		}
//	}
package notify

import "sync"

// Notifier wakes all goroutines that wait for an event. The zero value is ready to use.
type Notifier struct {
	mu sync.Mutex
	ch chan struct{} // nil if Next has not been called since the last Notify
}

// Next returns a channel that the next call to Notify closes.
func (n *Notifier) Next() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch == nil {
		n.ch = make(chan struct{})
	}
	return n.ch
}

// Notify wakes all waiters. It does not allocate or wait for them.
func (n *Notifier) Notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch != nil {
		close(n.ch)
		n.ch = nil
	}
}
