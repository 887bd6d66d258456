package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/go-zookeeper/zk"
)

const sessionTimeout = 30 * time.Second

// The timing is that of ZooKeeper's sample configuration.
const zooKeeperConfig = `tickTime=2000
initLimit=10
syncLimit=5
admin.enableServer=false
clientPortAddress=127.0.0.1
clientPort=%d
dataDir=%s
`

func zooKeeperCommand(classpath string, members []member, i int) (*exec.Cmd, error) {
	dir := members[i].dir
	config := fmt.Appendf(nil, zooKeeperConfig, members[i].clientPort, dir)
	for j, m := range members {
		config = fmt.Appendf(config, "server.%d=%s:%d\n", j+1, address(m.peerPort), m.extraPort)
	}
	file := filepath.Join(dir, "zoo.cfg")
	err := errors.Join(
		os.WriteFile(file, config, 0o600),
		os.WriteFile(filepath.Join(dir, "myid"), fmt.Append(nil, i+1), 0o600))
	return exec.Command("java", "-Xmx1000m", "-cp", classpath, "org.apache.zookeeper.server.quorum.QuorumPeerMain", file), err
}

type zooKeeperClient struct{ conn *zk.Conn }

func connectZooKeeper(address string) (client, error) {
	conn, _, err := zk.Connect([]string{address}, sessionTimeout, zk.WithLogger(log.New(io.Discard, "", 0)))
	return zooKeeperClient{conn}, err
}

func (c zooKeeperClient) put(_ context.Context, key string) error {
	const anyVersion = -1
	_, err := c.conn.Set(key, value, anyVersion)
	if errors.Is(err, zk.ErrNoNode) {
		_, err = c.conn.Create(key, value, zk.FlagPersistent, zk.WorldACL(zk.PermAll))
	}
	return err
}

func (c zooKeeperClient) get(_ context.Context, key string) error {
	if _, err := c.conn.Sync(key); err != nil {
		return err
	}
	found, _, err := c.conn.Get(key)
	if err != nil {
		return err
	}
	return checkValue(found)
}
