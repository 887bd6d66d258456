package linear

import (
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestRegisterChecks verifies that the linearizability checks detect invalid histories.
func TestRegisterChecks(t *testing.T) {
	t.Parallel()
	history := []harness.Event{
		{Revision: 2, Key: "register/0", Value: "a", Version: 1},
		{Revision: 3, Key: "register/0", Value: "b", Version: 2},
	}
	write := func(at int, value string, revision int64) Operation {
		return Operation{Call: time.Duration(at), Back: time.Duration(at + 1), Key: "register/0", Kind: 'w',
			Value: value, Revision: revision}
	}
	read := func(at int, value string, revision int64) Operation {
		o := write(at, value, revision)
		o.Kind = 'r'
		return o
	}
	for name, one := range map[string]struct {
		operations     []Operation
		order, history bool // which checks must detect the violation
	}{
		"right":             {[]Operation{write(0, "a", 2), write(2, "b", 3), read(4, "b", 3)}, false, false},
		"stale read":        {[]Operation{write(0, "a", 2), write(2, "b", 3), read(4, "a", 2)}, true, true},
		"wrong read":        {[]Operation{write(0, "a", 2), write(2, "b", 3), read(4, "c", 3)}, true, true},
		"lost write":        {[]Operation{write(0, "a", 2), write(2, "c", 3), read(4, "b", 3)}, true, true},
		"revision repeated": {[]Operation{write(0, "a", 2), write(2, "a", 2)}, true, false},
	} {
		var order, search testing.T
		CheckOrder(&order, one.operations, history)
		Search(&search, one.operations)
		if order.Failed() != one.order || search.Failed() != one.history {
			t.Errorf("%s: found by the order %v, by the search %v", name, order.Failed(), search.Failed())
		}
	}
}
