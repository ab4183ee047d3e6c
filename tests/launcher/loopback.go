package launcher

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Cluster is three replicas and any number of proxies on loopback.
type Cluster struct {
	Replicas, Proxies []*Process
}

// OnLoopback starts nothing. The directory gets each process's data and NAME.log. Command describes the server.
func OnLoopback(directory string, proxies int, server ...string) (c Cluster, err error) {
	all := make([]*Process, 3+proxies)
	for i := range all {
		if all[i], err = newLocal(fmt.Sprint("node", i), directory); err != nil {
			return c, err
		}
	}
	c = Cluster{all[:3], all[3:]}
	for _, p := range c.Replicas {
		p.Command = Command(p, c.Replicas, directory, server...)
	}
	for _, p := range c.Proxies {
		p.Command = []string{server[0], "proxy", "--listen", p.Endpoint(), "--seeds", strings.Join(Endpoints(c.Replicas), ",")}
	}
	return c, nil
}

func (c Cluster) All() []*Process { return slices.Concat(c.Replicas, c.Proxies) }

// EndpointsOf returns the addresses for the client with this number: one proxy's, or else those of all replicas.
func (c Cluster) EndpointsOf(client int) []string {
	if len(c.Proxies) == 0 {
		return Endpoints(c.Replicas)
	}
	return []string{c.Proxies[client%len(c.Proxies)].Endpoint()}
}

// Each process has its own address, where no outgoing connection can take a port while the process is down.
func newLocal(name, directory string) (*Process, error) {
	m := Member{Name: name, Address: fmt.Sprintf("127.%d.%d.%d", 1+rand.N(254), rand.N(256), rand.N(256))}
	for _, port := range []*int{&m.clientPort, &m.peerPort, &m.livenessPort} {
		listener, err := net.Listen("tcp", m.Address+":0")
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		*port = listener.Addr().(*net.TCPAddr).Port
	}
	return &Process{Member: m, Spawn: func(arguments []string) (*exec.Cmd, error) {
		log, err := os.OpenFile(filepath.Join(directory, name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		if err != nil {
			return nil, err
		}
		defer log.Close()
		command := exec.Command(arguments[0], arguments[1:]...)
		// Both stores read settings from the environment.
		command.Env, command.Stdout, command.Stderr = []string{}, log, log
		// A test that times out runs no cleanup.
		command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		return command, command.Start()
	}}, nil
}
