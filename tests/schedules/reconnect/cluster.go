package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// A proxy accepts 1,024 connections.
const clientsPerProxy = 1000

// process is a replica or a proxy.
type process struct {
	endpoint string
	command  []string
	logPath  string
	limit    cpuLimit
	running  *exec.Cmd
}

type cluster struct {
	replicas, proxies []*process
}

// host returns a loopback address that depends on the process id, so that several runs can share a machine.
func host(index int) string {
	return fmt.Sprintf("127.%d.%d.%d", 1+os.Getpid()/256%254, os.Getpid()%256, index+1)
}

// newCluster starts nothing. The command `server` takes etcd's flags.
func newCluster(server []string, proxies int, dir string) (c cluster) {
	members := fmt.Sprintf("r0=http://%s:2380,r1=http://%s:2380,r2=http://%s:2380", host(0), host(1), host(2))
	for i := range 3 {
		name, endpoint, peers := fmt.Sprint("r", i), host(i)+":2379", "http://"+host(i)+":2380"
		command := slices.Concat(server, []string{
			"--name", name, "--data-dir", filepath.Join(dir, name), "--initial-cluster", members,
			"--listen-client-urls", "http://" + endpoint, "--advertise-client-urls", "http://" + endpoint,
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
		})
		c.replicas = append(c.replicas, &process{endpoint: endpoint, command: command, logPath: filepath.Join(dir, name+".log")})
	}
	for i := range proxies {
		endpoint := host(3+i) + ":2379"
		command := []string{server[0], "proxy", "--listen", endpoint, "--seeds", strings.Join(endpoints(c.replicas), ",")}
		c.proxies = append(c.proxies, &process{endpoint: endpoint, command: command, logPath: filepath.Join(dir, fmt.Sprint("proxy", i, ".log"))})
	}
	return c
}

func (c cluster) all() []*process {
	return slices.Concat(c.replicas, c.proxies)
}

func (c cluster) endpointsOf(client int) []string {
	if len(c.proxies) == 0 {
		return endpoints(c.replicas)
	}
	return []string{c.proxies[client%len(c.proxies)].endpoint}
}

// limitCPU takes effect when a replica next starts.
func (c cluster) limitCPU(cores float64) (err error) {
	for _, p := range c.replicas {
		if p.limit, err = newCPULimit(cores); err != nil {
			return fmt.Errorf("-cpu needs root and the cgroup CPU controller: %w", err)
		}
	}
	return nil
}

func (c cluster) close() {
	stop(syscall.SIGKILL, c.all()...)
	for _, p := range c.replicas {
		p.limit.remove()
	}
}

func endpoints(processes []*process) (all []string) {
	for _, p := range processes {
		all = append(all, p.endpoint)
	}
	return all
}

func start(processes ...*process) error {
	for _, p := range processes {
		log, err := os.OpenFile(p.logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		if err != nil {
			return err
		}
		command := exec.Command(p.command[0], p.command[1:]...)
		command.Stdout, command.Stderr = log, log
		command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		err = command.Start()
		log.Close()
		if err != nil {
			return err
		}
		p.running = command
		if err := p.limit.add(command.Process.Pid); err != nil {
			return err
		}
	}
	return nil
}

func stop(signal syscall.Signal, processes ...*process) {
	for _, p := range processes {
		if p.running != nil {
			_ = p.running.Process.Signal(signal)
			defer p.running.Wait()
			p.running = nil
		}
	}
}
