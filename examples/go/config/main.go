// Command config prints a configuration whenever it changes.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"

	"quorate/examples/internal/store"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: config NAME")
	}
	ctx, client := store.Connect()
	for keys, missed := range store.Follow(ctx, client, "/examples/config/"+os.Args[1]+"/") {
		if missed {
			fmt.Println("missed")
		}
		config := map[string]string{}
		for name, kv := range keys {
			config[name] = string(kv.Value)
		}
		text, _ := json.Marshal(config) // a map of strings always has a JSON form
		fmt.Printf("config %s\n", text)
	}
}
