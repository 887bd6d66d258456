package linear

import (
	"cmp"
	"slices"
	"strings"

	"quorate/compat/harness"
)

// A Txn is a transaction. A request outside of a transaction is a Txn with that request in Then.
type Txn struct {
	If         []Compare
	Then, Else []Request
}

// A Target is the field that a comparison reads.
type Target string

// The targets of comparisons.
const (
	Value    Target = "value"
	Version  Target = "version"
	Created  Target = "create revision"
	Modified Target = "mod revision"
)

// A Compare must hold for a key, or for all keys from Key up to End.
type Compare struct {
	Key, End string
	Target   Target
	Relation string // "=", "!=", "<" or ">"
	Value    string
	Number   int64 // for the targets other than Value
}

// A Kind is a type of request.
type Kind string

// The kinds of requests.
const (
	Get    Kind = "get"
	Put    Kind = "put"
	Delete Kind = "delete"
)

// A Request concerns a key, or all keys from Key up to End.
type Request struct {
	Kind                            Kind
	Key, End, Value                 string
	Limit                           int64
	CountOnly, KeysOnly, Descending bool
	PrevKV                          bool
}

// A Result has a response for each request of the branch that was taken.
type Result struct {
	Succeeded bool
	Responses []Response
}

// A Response has the keys that were read, or the previous keys of a write.
type Response struct {
	KVs   []KV
	Count int64 // of the keys in the range, or of the deleted keys
	More  bool
}

// A KV is a key with its value and metadata.
type KV struct {
	Key, Value                 string
	Version, Created, Modified int64
}

func (r Result) equal(other Result) bool {
	return r.Succeeded == other.Succeeded && slices.EqualFunc(r.Responses, other.Responses, func(a, b Response) bool {
		return a.Count == b.Count && a.More == b.More && slices.Equal(a.KVs, b.KVs)
	})
}

// Branch returns the requests that were executed.
func (t Txn) Branch(r Result) []Request {
	if r.Succeeded {
		return t.Then
	}
	return t.Else
}

// Writes reports whether the response says that the transaction changed a key.
func (o Operation) Writes() bool {
	for i, request := range o.Txn.Branch(o.Result) {
		if request.Kind == Put || request.Kind == Delete && i < len(o.Result.Responses) && o.Result.Responses[i].Count > 0 {
			return true
		}
	}
	return false
}

// A state has the keys of one group, in order. It is never changed in place.
type state []KV

func (s state) bounds(key, end string) (from, to int) {
	position := func(key string) int {
		i, _ := slices.BinarySearchFunc(s, key, func(kv KV, key string) int { return strings.Compare(kv.Key, key) })
		return i
	}
	from = position(key)
	return from, max(from, position(cmp.Or(end, key+"\x00")))
}

func (s state) within(key, end string) []KV {
	from, to := s.bounds(key, end)
	return slices.Clone(s[from:to])
}

// after returns the state after an event. It counts the version itself.
func (s state) after(e harness.Event) state {
	from, to := s.bounds(e.Key, "")
	if e.Deleted {
		return slices.Concat(s[:from], s[to:])
	}
	kv := KV{e.Key, e.Value, 1, e.Revision, e.Revision}
	if from < to {
		kv.Version, kv.Created = s[from].Version+1, s[from].Created
	}
	return slices.Concat(s[:from], state{kv}, s[to:])
}

func (s state) satisfies(c Compare) bool {
	kvs := s.within(c.Key, c.End)
	if len(kvs) == 0 {
		if c.Target == Value {
			return false // as in etcd, whatever the relation is
		}
		kvs = []KV{{}}
	}
	for _, kv := range kvs {
		var order int
		switch c.Target {
		case Value:
			order = strings.Compare(kv.Value, c.Value)
		case Version:
			order = cmp.Compare(kv.Version, c.Number)
		case Created:
			order = cmp.Compare(kv.Created, c.Number)
		case Modified:
			order = cmp.Compare(kv.Modified, c.Number)
		}
		if found := []string{"<", "=", ">"}[order+1]; found != c.Relation && (c.Relation != "!=" || order == 0) {
			return false
		}
	}
	return true
}

func (s state) get(r Request) Response {
	kvs := s.within(r.Key, r.End)
	response := Response{Count: int64(len(kvs))}
	if r.CountOnly {
		return response
	}
	if r.Descending {
		slices.Reverse(kvs)
	}
	if r.Limit > 0 && response.Count > r.Limit {
		kvs, response.More = kvs[:r.Limit], true
	}
	if r.KeysOnly {
		for i := range kvs {
			kvs[i].Value = ""
		}
	}
	response.KVs = kvs
	return response
}

// execute runs a transaction whose changes, if it has any, get the given revision.
func (s state) execute(t Txn, revision int64) (next state, result Result, events []harness.Event) {
	result.Succeeded = !slices.ContainsFunc(t.If, func(c Compare) bool { return !s.satisfies(c) })
	for _, r := range t.Branch(result) {
		var response Response
		previous := s.within(r.Key, r.End)
		switch r.Kind {
		case Get:
			response = s.get(r)
		case Put:
			e := harness.Event{Revision: revision, Key: r.Key, Value: r.Value}
			s = s.after(e)
			e.Version = s.within(r.Key, "")[0].Version
			events = append(events, e)
		case Delete:
			response.Count = int64(len(previous))
			for _, kv := range previous {
				e := harness.Event{Revision: revision, Key: kv.Key, Deleted: true}
				s, events = s.after(e), append(events, e)
			}
		}
		if r.PrevKV {
			response.KVs = previous
		}
		result.Responses = append(result.Responses, response)
	}
	return s, result, events
}
