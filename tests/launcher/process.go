package launcher

import (
	"errors"
	"fmt"
	"os/exec"
	"syscall"
)

// Process is a program that can be stopped and started again.
type Process struct {
	Member
	Command []string
	// Spawn starts a command on the member's host.
	Spawn func([]string) (*exec.Cmd, error)

	running *exec.Cmd
	exited  chan struct{}
}

// Start first waits for the exit of a process that has been sent a signal.
func Start(processes ...*Process) error {
	for _, p := range processes {
		if p.running != nil {
			<-p.exited
		}
		running, err := p.Spawn(p.Command)
		if err != nil {
			return err
		}
		exited := make(chan struct{})
		p.running, p.exited = running, exited
		go func() {
			running.Wait()
			close(exited)
		}()
	}
	return nil
}

// Stop signals all processes that are not stopped, and then waits for them. It fails if one had exited, or crashes.
func Stop(signal syscall.Signal, processes ...*Process) (err error) {
	for _, p := range processes {
		if p.running != nil && p.Signal(signal) != nil {
			<-p.exited
			err, p.running = errors.Join(err, p.CheckAlive()), nil
		}
	}
	for _, p := range processes {
		if p.running != nil {
			<-p.exited
			if state := p.running.ProcessState; !state.Success() && state.Sys().(syscall.WaitStatus).Signal() != signal {
				err = errors.Join(err, p.CheckAlive())
			}
			p.running = nil
		}
	}
	return err
}

// Pid is that of the running program.
func (p *Process) Pid() int { return p.running.Process.Pid }

// Signal fails if the program has exited.
func (p *Process) Signal(signal syscall.Signal) error { return p.running.Process.Signal(signal) }

// CheckAlive fails if the program has exited.
func (p *Process) CheckAlive() error {
	select {
	case <-p.exited:
		return fmt.Errorf("%s ended with %v", p.Name, p.running.ProcessState)
	default:
		return nil
	}
}
