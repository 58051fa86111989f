package cluster

import (
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// pauseTimeout bounds the wait for a process to stop.
const pauseTimeout = 5 * time.Second

// Pause stops a node's process with SIGSTOP, and returns when it has stopped. Its connections stay
// open.
func (c *Cluster) Pause(nodeID int) error {
	n, err := c.node(nodeID)
	if err != nil {
		return err
	}
	n.Process.pause()
	c.log.Info("paused a node", "node", nodeID)
	return nil
}

// Resume continues a paused node.
func (c *Cluster) Resume(nodeID int) error {
	n, err := c.node(nodeID)
	if err != nil {
		return err
	}
	n.Process.signal(syscall.SIGCONT)
	c.log.Info("resumed a node", "node", nodeID)
	return nil
}

// Pause stops the mount's daemon with SIGSTOP, so that calls into the mount block.
func (m *Mount) Pause() {
	m.Process.pause()
	m.c.log.Info("paused a mount", "point", m.Point)
}

// Resume lets a paused daemon go on.
func (m *Mount) Resume() {
	m.Process.signal(syscall.SIGCONT)
	m.c.log.Info("resumed a mount", "point", m.Point)
}

// pause sends SIGSTOP and waits for its effect. The signal goes to one thread, and the others keep
// serving requests until that one has been scheduled.
func (p *process) pause() {
	p.signal(syscall.SIGSTOP)
	for deadline := time.Now().Add(pauseTimeout); p.alive() && !isStopped(p.PID) && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

// isStopped reports whether a thread of the process has stopped and none is running. A thread that
// sleeps in the kernel then stops before it returns to user space.
func isStopped(pid int) (stopped bool) {
	threads, _ := procfs.AllThreads(pid) // It fails only if the process has exited.
	for _, thread := range threads {
		s, _ := thread.Stat() // The same holds for a thread.
		if s.State == "R" {
			return false
		}
		stopped = stopped || s.State == "T"
	}
	return stopped
}
