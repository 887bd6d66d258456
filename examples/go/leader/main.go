// Command leader works only while it is the elected leader.
package main

import (
	"fmt"
	"log"
	"os"
	"time"

	"quorate/examples/internal/store"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: leader NAME ID")
	}
	ctx, client := store.Connect()
	for ctx.Err() == nil {
		session, err := store.NewSession(ctx, client)
		if err != nil {
			return
		}
		lead(session, os.Args[1], os.Args[2])
		session.Close() // lets the next candidate lead at once
	}
}

// lead campaigns, and then works until the leadership is lost.
func lead(session *store.Session, name, id string) {
	leadership, err := session.Acquire("/examples/leader/"+name+"/", id)
	if err != nil {
		return
	}
	fmt.Println("leading", leadership.Revision)
	defer fmt.Println("stopped")
	for {
		// Your work goes here. It must stop when session.Ctx ends.
		err := leadership.Put("/examples/work/"+name, fmt.Sprintf("%s %d", id, leadership.Revision))
		if err != nil || !store.Sleep(session.Ctx, 200*time.Millisecond) {
			return
		}
	}
}
