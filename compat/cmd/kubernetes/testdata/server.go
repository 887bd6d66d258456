// Package testserver replaces the package of that name in k8s.io/apiserver. It starts the binary that
// KUBESTORAGE_SERVER names, where the original embeds etcd.
package testserver

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	recorders "k8s.io/apiserver/pkg/storage/testing"
)

const startTimeout = time.Minute

var (
	ports    atomic.Uint32
	panicked = regexp.MustCompile(`"level":"panic"|panic while serving|panicked at`)
)

// T is what this package needs of a test. Kubernetes' helpers refer to it by this name.
type T interface {
	Helper()
	TempDir() string
	Cleanup(func())
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatal(args ...any)
}

// flags translates the settings of a test. A setting that it does not know ends the whole run.
func flags(changes []func(*embed.Config)) []string {
	if len(changes) == 0 {
		return nil
	}
	config := &embed.Config{}
	for _, change := range changes {
		change(config)
	}
	known := embed.Config{
		QuotaBackendBytes:           config.QuotaBackendBytes,
		WatchProgressNotifyInterval: config.WatchProgressNotifyInterval,
	}
	if !reflect.DeepEqual(config, &known) {
		panic(fmt.Sprintf("add a flag for the new setting in %+v", config))
	}
	return []string{
		fmt.Sprint("--quota-backend-bytes=", known.QuotaBackendBytes),
		fmt.Sprint("--watch-progress-notify-interval=", known.WatchProgressNotifyInterval),
	}
}

// RunEtcd starts a server for the duration of the test, and returns its client.
func RunEtcd(t T, changes ...func(*embed.Config)) *kubernetes.Client {
	t.Helper()
	address, peer := freeAddress(), "http://"+freeAddress()
	start(t, append(flags(changes),
		"--listen-client-urls=http://"+address, "--advertise-client-urls=http://"+address,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer,
		// etcd waits for up to an election timeout at each start.
		"--heartbeat-interval=10", "--election-timeout=50", "--unsafe-no-fsync"))

	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	// gRPC would back off for a second after a refused connection.
	for !accepts(address) && ctx.Err() == nil {
		time.Sleep(2 * time.Millisecond)
	}
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{"http://" + address}, Logger: zap.NewNop()})
	must(t, err)
	_, err = client.KV.Get(ctx, "ready")
	must(t, err)
	t.Logf("kubestorage: started a server")

	// The tests count requests through these wrappers.
	lists := recorders.NewKubernetesRecorder(client.Kubernetes)
	client.Kubernetes, client.KV = lists, recorders.NewKVRecorder(client.KV, lists)
	return client
}

// start runs the server until the test ends. The test fails if the server panics or exits by itself.
func start(t T, args []string) {
	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "log"))
	must(t, err)
	defer log.Close()
	server := exec.Command(os.Getenv("KUBESTORAGE_SERVER"), append(args, "--data-dir="+filepath.Join(dir, "data"))...)
	server.Stderr = log
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Kill() // fails only if the server has exited, which Wait reports
		ended := server.Wait()
		text, err := os.ReadFile(log.Name())
		must(t, err)
		if server.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL || panicked.Match(text) {
			t.Errorf("the server failed (%v):\n%s", ended, text)
		}
	})
}

// freeAddress returns a new port on a loopback address that only this process uses.
func freeAddress() string {
	pid := os.Getpid()
	return fmt.Sprintf("127.%d.%d.%d:%d", 1+pid>>16, pid>>8&255, pid&255, 10300+ports.Add(1))
}

func accepts(address string) bool {
	conn, err := net.Dial("tcp", address)
	return err == nil && conn.Close() == nil
}

func must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
