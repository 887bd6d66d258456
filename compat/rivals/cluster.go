package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	memberCount  = 3
	clockTick    = 10 * time.Millisecond // the unit of CPU times in /proc
	logTailBytes = 2000
)

// A system is a product that can be measured.
type system struct {
	// command prepares the process of members[i].
	command func(program string, members []member, i int) (*exec.Cmd, error)
	connect func(address string) (client, error)
}

var systems = map[string]system{
	"quorate":   {etcdCommand, connectEtcd},
	"etcd":      {etcdCommand, connectEtcd},
	"zookeeper": {zooKeeperCommand, connectZooKeeper},
	"consul":    {consulCommand, connectConsul},
}

type member struct {
	name, dir            string
	clientPort, peerPort int
	extraPort            int // for ZooKeeper's elections and Consul's gossip
}

// A cluster is three processes on loopback, with their data in a temporary directory.
type cluster struct {
	dir       string
	members   []member
	processes []*exec.Cmd
}

func address(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// freePorts returns distinct ports that were free a moment ago.
func freePorts(count int) ([]int, error) {
	var ports []int
	for range count {
		listener, err := net.Listen("tcp", address(0))
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		ports = append(ports, listener.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}

func startCluster(system system, program string) (*cluster, error) {
	ports, err := freePorts(3 * memberCount)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "rivals")
	if err != nil {
		return nil, err
	}
	c := &cluster{dir: dir}
	for i := range memberCount {
		name := fmt.Sprint("m", i)
		c.members = append(c.members, member{name, filepath.Join(dir, name), ports[3*i], ports[3*i+1], ports[3*i+2]})
	}
	for i := range memberCount {
		if err := c.startMember(system, program, i); err != nil {
			c.stop()
			return nil, err
		}
	}
	return c, nil
}

func (c *cluster) startMember(system system, program string, i int) error {
	if err := os.Mkdir(c.members[i].dir, 0o700); err != nil {
		return err
	}
	process, err := system.command(program, c.members, i)
	if err != nil {
		return err
	}
	log, err := os.Create(c.members[i].dir + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	process.Stdout, process.Stderr = log, log
	if err := process.Start(); err != nil {
		return err
	}
	c.processes = append(c.processes, process)
	return nil
}

// stop kills the members and deletes their data.
func (c *cluster) stop() {
	for _, process := range c.processes {
		process.Process.Kill()
		process.Wait()
	}
	os.RemoveAll(c.dir)
}

// logTail returns the end of the first member's log as an error.
func (c *cluster) logTail() error {
	log, err := os.ReadFile(c.members[0].dir + ".log")
	if err != nil {
		return err
	}
	return fmt.Errorf("the log of %s ends with:\n%s", c.members[0].name, log[max(0, len(log)-logTailBytes):])
}

// procNumber returns a number from /proc/PID/FILE: the word with the given index after the marker.
func procNumber(process *exec.Cmd, file, marker string, index int) (int, error) {
	path := fmt.Sprintf("/proc/%d/%s", process.Process.Pid, file)
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), marker)
	words := strings.Fields(rest)
	if index >= len(words) {
		return 0, fmt.Errorf("%s is incomplete; the member may have exited", path)
	}
	return strconv.Atoi(words[index])
}

// cpuTime returns the user and system time of all members together.
func (c *cluster) cpuTime() (time.Duration, error) {
	const userTime, systemTime = 11, 12
	var total time.Duration
	for _, process := range c.processes {
		for _, index := range []int{userTime, systemTime} {
			ticks, err := procNumber(process, "stat", ") ", index)
			if err != nil {
				return 0, err
			}
			total += time.Duration(ticks) * clockTick
		}
	}
	return total, nil
}

// peakMemoryMiB returns the highest resident memory that any member has had.
func (c *cluster) peakMemoryMiB() (int, error) {
	peak := 0
	for _, process := range c.processes {
		kib, err := procNumber(process, "status", "VmHWM:", 0)
		if err != nil {
			return 0, err
		}
		peak = max(peak, kib/1024)
	}
	return peak, nil
}
