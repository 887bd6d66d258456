// Package linear checks that a history of reads, writes, deletions and transactions is linearizable.
//
//	model.go     what a transaction does
//	send.go      how a transaction is sent to a member
//	settle.go    the outcome of writes that got no response
//	order.go     the check of the order that the revisions claim
//	search.go    the search for any valid order
package linear

import "time"

// Prefix starts every key of a history. The keys do not exist at first, and only the operations change them.
const Prefix = "register/"

// Forever is the time of a response that never arrived.
const Forever = time.Duration(1<<63 - 1)

// Operation is one request with its response.
type Operation struct {
	Client   int
	Call     time.Duration
	Back     time.Duration // Forever if the outcome is unknown
	Revision int64         // the revision in the response
	Kind     byte          // 't'ransaction; on a single register, 'r'ead, 'w'rite or 'c'ompare and swap
	// Key is the register. For a transaction it is the group: a prefix that ends with a slash, and contains all keys and
	// ranges of the transaction. The keys of a group have no further slash.
	Key string

	Txn    Txn
	Result Result

	Value    string // written to the register, or read from it
	Expected string // the value that a compare-and-swap expects
	Swapped  bool

	// turn counts the operations of a group that Settle has placed, from 1. It is 0 if the client got the response.
	turn int
}

// Reporter receives the violations. A test is a Reporter.
type Reporter interface {
	Helper()
	Errorf(format string, args ...any)
}

// asTransactions expresses the operations on single registers as transactions.
func asTransactions(operations []Operation) []Operation {
	all := make([]Operation, len(operations))
	for i, o := range operations {
		holds := func(value string) []Compare {
			if value == "" {
				return []Compare{{Key: o.Key, Target: Version, Relation: "="}}
			}
			return []Compare{{Key: o.Key, Target: Value, Relation: "=", Value: value}}
		}
		put := []Request{{Kind: Put, Key: o.Key, Value: o.Value}}
		written := Result{Succeeded: true, Responses: []Response{{}}}
		switch o.Kind {
		case 'r':
			o.Txn, o.Result = Txn{If: holds(o.Value)}, Result{Succeeded: true}
		case 'w':
			o.Txn, o.Result = Txn{Then: put}, written
		case 'c':
			if o.Txn = (Txn{If: holds(o.Expected), Then: put}); o.Swapped {
				o.Result = written
			}
		}
		o.Kind = 't'
		all[i] = o
	}
	return all
}
