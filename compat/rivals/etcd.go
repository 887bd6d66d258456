package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

func etcdCommand(binary string, members []member, i int) (*exec.Cmd, error) {
	var peers []string
	for _, m := range members {
		peers = append(peers, m.name+"=http://"+address(m.peerPort))
	}
	m := members[i]
	clientURL, peerURL := "http://"+address(m.clientPort), "http://"+address(m.peerPort)
	return exec.Command(binary, "--name", m.name, "--data-dir", m.dir,
		"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
		"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
		"--initial-cluster", strings.Join(peers, ",")), nil
}

type etcdClient struct{ kv clientv3.KV }

func connectEtcd(address string) (client, error) {
	kv, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
	return etcdClient{kv}, err
}

func (c etcdClient) put(ctx context.Context, key string) error {
	_, err := c.kv.Put(ctx, key, string(value))
	return err
}

func (c etcdClient) get(ctx context.Context, key string) error {
	response, err := c.kv.Get(ctx, key)
	if err != nil {
		return err
	}
	if len(response.Kvs) == 0 {
		return fmt.Errorf("%s is missing", key)
	}
	return checkValue(response.Kvs[0].Value)
}
