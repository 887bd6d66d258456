// Command config prints a configuration whenever it changes.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/examples/internal/cli"
	"quorate/examples/internal/store"
)

func main() { cli.Run(cli.Commands{"NAME": show}) }

func show(ctx context.Context, client *clientv3.Client, args []string) error {
	return store.Follow(ctx, client, "/examples/config/"+args[0]+"/", func(config map[string]string, missed bool) {
		if missed {
			fmt.Println("missed")
		}
		if err := store.Try(func() error { return apply(config) }); err != nil {
			log.Printf("the settings were not applied: %q", err)
		}
	})
}

func apply(config map[string]string) error {
	text, err := json.Marshal(config)
	fmt.Printf("config %s\n", text) // Apply the settings here.
	return err
}
