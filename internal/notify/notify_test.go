package notify

import "testing"

func closed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

func TestNotifyWakesOnlyEarlierWaiters(t *testing.T) {
	var n Notifier
	n.Notify()
	first, second := n.Next(), n.Next()
	if closed(first) || closed(second) {
		t.Fatal("a notification from before Next woke a waiter")
	}
	n.Notify()
	if !closed(first) || !closed(second) {
		t.Error("Notify did not wake every waiter")
	}
	if closed(n.Next()) {
		t.Error("the notifier did not reset")
	}
}
