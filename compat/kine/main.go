// Command kine serves etcd's API from SQLite, PostgreSQL or MySQL, with kine's own server and drivers. kine's command
// would link all other drivers too, which multiplies the time to build.
package main

import (
	"context"
	"flag"
	"log"
	"net"
	"sync"
	"time"

	"github.com/k3s-io/kine/pkg/drivers"
	_ "github.com/k3s-io/kine/pkg/drivers/mysql"
	_ "github.com/k3s-io/kine/pkg/drivers/pgsql"
	_ "github.com/k3s-io/kine/pkg/drivers/sqlite"
	"github.com/k3s-io/kine/pkg/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
)

func main() {
	address := flag.String("listen-address", "", "HOST:PORT for clients")
	database := flag.String("endpoint", "", "the URL of the database")
	flag.Parse()
	log.Fatal(serve(context.Background(), *address, *database))
}

// serve uses the defaults of kine's flags.
func serve(ctx context.Context, address, database string) error {
	_, backend, err := drivers.New(ctx, &sync.WaitGroup{}, &drivers.Config{
		Endpoint: database, PollInterval: time.Second, PollBatchSize: 500,
		CompactTimeout: 5 * time.Second, CompactMinRetain: 1000, CompactBatchSize: 1000,
	})
	if err != nil {
		return err
	}
	if err := backend.Start(ctx); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	service := grpc.NewServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}))
	server.New(backend, "http", 5*time.Second, "3.6.11").Register(service)
	return service.Serve(listener)
}
