// Package cli has what the programs need as commands: arguments, settings, signals and exit codes.
package cli

import (
	"cmp"
	"context"
	"log"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/examples/internal/store"
)

// Commands holds each command under its usage, such as "put NAME VALUE".
type Commands map[string]func(ctx context.Context, client *clientv3.Client, args []string) error

// Run connects, and runs the command that matches the arguments. Its context ends at SIGINT or SIGTERM.
func Run(commands Commands) {
	log.SetFlags(0)
	for usage, command := range commands {
		args, words := os.Args[1:], strings.Fields(usage)
		if len(args) != len(words) {
			continue
		} else if words[0] == strings.ToLower(words[0]) {
			if args[0] != words[0] {
				continue
			}
			args = args[1:]
		}
		client, err := store.Connect(context.Background(), config())
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		context.AfterFunc(ctx, func() { signal.Reset(os.Interrupt) }) // a further Ctrl-C ends the program at once
		if err == nil {
			err = command(ctx, client, args)
		}
		if err != nil {
			log.Fatal(err)
		}
		return
	}
	log.Fatal("usage: ", strings.Join(slices.Sorted(maps.Keys(commands)), " | "))
}

func config() clientv3.Config {
	endpoints := cmp.Or(os.Getenv("ETCDCTL_ENDPOINTS"), "127.0.0.1:2379")
	config := clientv3.Config{Endpoints: strings.Split(endpoints, ","), Logger: zap.NewNop()}
	config.Username, config.Password, _ = strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	files := transport.TLSInfo{
		TrustedCAFile: os.Getenv("ETCDCTL_CACERT"),
		CertFile:      os.Getenv("ETCDCTL_CERT"),
		KeyFile:       os.Getenv("ETCDCTL_KEY"),
	}
	if files.TrustedCAFile != "" || !files.Empty() {
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			log.Fatalf("check ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY: %v", err)
		}
	}
	return config
}

// TTL returns the seconds of LEASE_TTL.
func TTL() int64 {
	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("LEASE_TTL"), "10"), 10, 32)
	if err != nil || seconds < 1 {
		log.Fatal("set LEASE_TTL to a positive number of seconds")
	}
	return seconds
}
