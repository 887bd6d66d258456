// Rivals runs the same load on three members of Quorate, etcd, ZooKeeper or Consul, and prints a row of a Markdown
// table. It reads /proc, so it needs Linux. docs/internals/rivals.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const usage = `usage: rivals [flags] quorate|etcd|consul BINARY
       rivals [flags] zookeeper CLASSPATH`

func main() {
	warmUp := flag.Duration("warm-up", 15*time.Second, "how long each load runs before it is measured")
	duration := flag.Duration("duration", 10*time.Second, "how long each load is measured")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	name, program := flag.Arg(0), flag.Arg(1)
	system, isKnown := systems[name]
	if !isKnown || flag.NArg() != 2 || *duration <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	row, err := run(ctx, system, program, *warmUp, *duration)
	if err != nil {
		fmt.Fprintln(os.Stderr, "rivals:", err)
		os.Exit(1)
	}
	fmt.Printf("| %s | %s |\n", name, row)
}

// run starts a cluster, measures writes and then reads, and returns the cells of the table.
func run(ctx context.Context, system system, program string, warmUp, duration time.Duration) (string, error) {
	cluster, err := startCluster(system, program)
	if err != nil {
		return "", err
	}
	defer cluster.stop()
	clients, err := connectAll(ctx, system, cluster)
	if err != nil {
		return "", errors.Join(err, cluster.logTail())
	}
	row := ""
	for _, request := range []request{client.put, client.get} {
		if _, err := load(ctx, clients, request, warmUp); err != nil {
			return "", err
		}
		cells, err := measure(ctx, cluster, clients, request, duration)
		if err != nil {
			return "", err
		}
		row += cells + " | "
	}
	peak, err := cluster.peakMemoryMiB()
	return fmt.Sprint(row, peak), err
}

// measure returns two cells: requests per second, and the microseconds of CPU that all members spend on one request.
func measure(ctx context.Context, cluster *cluster, clients []client, request request, duration time.Duration) (string, error) {
	before, err := cluster.cpuTime()
	if err != nil {
		return "", err
	}
	began := time.Now()
	count, err := load(ctx, clients, request, duration)
	if err != nil {
		return "", err
	}
	rate := float64(count) / time.Since(began).Seconds()
	after, err := cluster.cpuTime()
	return fmt.Sprintf("%.0f | %.0f", rate, float64((after-before).Microseconds())/float64(count)), err
}
