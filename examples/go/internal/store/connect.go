// Package store has the loops that the five programs share. Copy it with the program that you need.
package store

import (
	"cmp"
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	callTimeout = 2 * time.Second
	retryPause  = 200 * time.Millisecond
)

// Connect waits for a member and logs in. The context ends at SIGINT or SIGTERM.
func Connect() (context.Context, *clientv3.Client) {
	endpoints := cmp.Or(os.Getenv("ETCDCTL_ENDPOINTS"), "http://127.0.0.1:2379")
	config := clientv3.Config{
		Endpoints:   strings.Split(endpoints, ","),
		DialTimeout: callTimeout,
		// Without pings, a watch would stay on a frozen member for ever.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: callTimeout,
	}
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
	client, _ := Retry(context.Background(), func(context.Context) (*clientv3.Client, error) {
		return clientv3.New(config)
	})
	ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	return ctx, client
}

// Retry repeats a call until it succeeds, and fails only when ctx ends. An attempt that timed out
// may still take effect, so the call must be safe to repeat.
func Retry[T any](ctx context.Context, call func(context.Context) (T, error)) (T, error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		result, err := call(attempt)
		cancel()
		if err == nil || !pauseAfter(ctx, err) {
			return result, err
		}
	}
}

// pauseAfter reports an error and pauses. It returns false if ctx has ended.
func pauseAfter(ctx context.Context, err error) bool {
	if errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, rpctypes.ErrUserEmpty) ||
		errors.Is(err, rpctypes.ErrPermissionDenied) {
		log.Fatalf("check ETCDCTL_USER and the user's permissions: %v", err)
	}
	if ctx.Err() == nil {
		log.Printf("trying again: %v", err)
	}
	return Sleep(ctx, retryPause)
}

// Sleep waits for the duration. It returns false as soon as ctx ends.
func Sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}
