//go:build full

package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Process is a replica or a proxy. It is killed when the test ends, and a failed test prints its log.
type Process struct {
	Endpoint string

	t       *testing.T
	command []string
	log     *os.File
	running *exec.Cmd
}

func startProcess(t *testing.T, endpoint string, command ...string) *Process {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	p := &Process{Endpoint: endpoint, t: t, command: command, log: log}
	p.Start()
	t.Cleanup(func() {
		p.Stop(syscall.SIGKILL)
		log.Close()
		if t.Failed() {
			text, err := os.ReadFile(log.Name())
			require.NoError(t, err)
			t.Logf("%v:\n%s", command, text)
		}
	})
	return p
}

// Start runs a stopped process again, with its data.
func (p *Process) Start() {
	cmd := exec.Command(p.command[0], p.command[1:]...)
	// Both stores read settings from the environment.
	cmd.Env = []string{}
	cmd.Stdout, cmd.Stderr = p.log, p.log
	// A test that times out runs no cleanup.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(p.t, cmd.Start())
	p.running = cmd
}

// Signal sends a signal that does not end the process.
func (p *Process) Signal(signal syscall.Signal) {
	require.NoError(p.t, p.running.Process.Signal(signal))
}

// Stop sends the signal and waits for the exit. It fails the test if the process had crashed.
func (p *Process) Stop(signal syscall.Signal) {
	if p.running == nil {
		return
	}
	p.Signal(signal)
	err := p.running.Wait()
	if err != nil && p.running.ProcessState.Sys().(syscall.WaitStatus).Signal() != signal {
		p.t.Errorf("the process at %s failed: %v", p.Endpoint, err)
	}
	p.running = nil
}
