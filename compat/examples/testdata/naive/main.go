// Command naive has the obvious, wrong program for each job. The test must reject all five. Do not copy them.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	ctx    = context.Background()
	client *clientv3.Client
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func newSession() *concurrency.Session {
	return must(concurrency.NewSession(client, concurrency.WithTTL(must(strconv.Atoi(os.Getenv("LEASE_TTL"))))))
}

func main() {
	user, password, _ := strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	files := transport.TLSInfo{
		TrustedCAFile: os.Getenv("ETCDCTL_CACERT"), CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY")}
	client = must(clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ","),
		Username: user, Password: password, TLS: must(files.ClientConfig())}))
	map[string]func([]string){
		"lock": lock, "leader": leader, "config": config, "discovery": discovery, "queue": queue,
	}[os.Args[1]](os.Args[2:])
}
