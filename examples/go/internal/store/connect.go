// Package store has the loops that the five programs share. Copy it with the program that you need.
package store

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	callTimeout = 2 * time.Second
	retryPause  = 200 * time.Millisecond
)

// ErrRefused means that the settings or the request are wrong, so another attempt would not help.
var ErrRefused = errors.New("the cluster refused the request")

// Connect adds timeouts to the configuration, and logs in as soon as a member answers.
func Connect(ctx context.Context, config clientv3.Config) (*clientv3.Client, error) {
	config.DialTimeout = callTimeout
	// Without pings, a watch would stay on a frozen member for ever.
	config.DialKeepAliveTime, config.DialKeepAliveTimeout = 10*time.Second, callTimeout
	return Retry(ctx, func(context.Context) (*clientv3.Client, error) { return clientv3.New(config) })
}

// Retry repeats a call until it succeeds, is refused, or ctx ends. An attempt that timed out may
// still take effect, so the call must be safe to repeat.
func Retry[T any](ctx context.Context, call func(context.Context) (T, error)) (result T, err error) {
	for err = context.Cause(ctx); err == nil; err = pauseAfter(ctx, err) {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		result, err = call(attempt)
		cancel()
		if err == nil {
			break
		}
	}
	return result, err
}

// Do sends a request with Retry.
func Do(ctx context.Context, client *clientv3.Client, op clientv3.Op) (clientv3.OpResponse, error) {
	return Retry(ctx, func(ctx context.Context) (clientv3.OpResponse, error) { return client.Do(ctx, op) })
}

// pauseAfter reports an error and pauses, or returns the reason not to try again.
func pauseAfter(ctx context.Context, err error) error {
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	says := func(text string) bool { return strings.Contains(err.Error(), text) }
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, ErrLost), says("lease not found"):
		return ErrLost
	case says("invalid auth token"), says("auth store is old"): // the client logs in again
	case code == codes.InvalidArgument, code == codes.PermissionDenied, code == codes.FailedPrecondition,
		code == codes.OutOfRange, says("larger than max"):
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	log.Printf("trying again: %v", err)
	return Sleep(ctx, retryPause)
}

// Try runs work, and turns a panic into an error.
func Try(work func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return work()
}

// Sleep waits for the duration. It fails as soon as ctx ends.
func Sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return context.Cause(ctx)
}
