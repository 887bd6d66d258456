// Command checker runs the application of internal/checker, which tests control over HTTP on port 8080:
//
//	GET /check             responds with a report in JSON
//	GET /restore/REVISION  announces a restore
package main

import (
	"encoding/json"
	"flag"
	"log"
	"net/http"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"quorate/compat/internal/checker"
)

// reconnect keeps the pause between two attempts far below the TTL of the leases. gRPC's default grows to two minutes.
var reconnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, MaxDelay: time.Second},
	MinConnectTimeout: 2 * time.Second,
}

func main() {
	config := clientv3.Config{
		DialTimeout: 3 * time.Second, DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)}, Logger: zap.NewNop(),
	}
	var files transport.TLSInfo
	endpoints := flag.String("endpoints", "", "the client URLs, separated by commas")
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "the file of the CA")
	flag.StringVar(&files.CertFile, "cert", "", "the file of the client certificate")
	flag.StringVar(&files.KeyFile, "key", "", "the file of the certificate's key")
	flag.StringVar(&config.Username, "user", "", "the user, who logs in as soon as authentication is on")
	flag.StringVar(&config.Password, "password", "", "the user's password")
	flag.Parse()
	config.Endpoints = strings.Split(*endpoints, ",")
	if !files.Empty() {
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			log.Fatal(err)
		}
	}

	c, err := checker.Start(config)
	for ; err != nil; c, err = checker.Start(config) {
		log.Print("waiting for the cluster: ", err)
		time.Sleep(time.Second)
	}
	http.HandleFunc("/check", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(c.Check()) })
	http.HandleFunc("/restore/{revision}", func(w http.ResponseWriter, r *http.Request) {
		revision, err := strconv.ParseInt(r.PathValue("revision"), 10, 64)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		c.ExpectRestore(revision)
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
