package stress

import (
	"fmt"
	"slices"
	"sync"

	"quorate/compat/linear"
)

// An occurrence is a case that the report counts, to show that the runs have reached it.
type occurrence string

const (
	lostPowerOne     occurrence = "power loss of one member"
	lostPowerSeveral occurrence = "power loss of several members"
	lostPowerAll     occurrence = "power loss of all members"
	diskReverted     occurrence = "disk that lost all of its unsynced data"
	diskTorn         occurrence = "disk that lost a part of its unsynced data"

	addedLearner    occurrence = "learner added"
	promoted        occurrence = "learner promoted"
	addedVoter      occurrence = "voter added"
	removedFollower occurrence = "follower removed"
	removedLeader   occurrence = "leader removed"
	shrankToOne     occurrence = "down to one voter"
	// quorumNeededOthers is possible only with etcd members.
	quorumNeededOthers occurrence = "change, power loss, and the quorum did not serve alone"

	deletedKey        occurrence = "deletion of a key"
	deletedRange      occurrence = "deletion of several keys by a range"
	readRange         occurrence = "range with several keys"
	limitedRange      occurrence = "range that reached its limit"
	countedRange      occurrence = "count of a range"
	tookThen          occurrence = "transaction with several writes whose comparisons held"
	tookElse          occurrence = "transaction with several writes whose comparisons failed"
	unansweredApplied occurrence = "write without a response that took effect"
	unansweredDropped occurrence = "write without a response that changed nothing"
)

func clusterOf(size int) occurrence { return occurrence(fmt.Sprint("cluster of ", size)) }

func servedAloneAfter(change occurrence) occurrence {
	return change + ", power loss, and a quorum served alone"
}

// requiredCases must all occur on Quorate in a full batch.
var requiredCases = []occurrence{
	clusterOf(1), clusterOf(3), clusterOf(5),
	lostPowerOne, lostPowerSeveral, lostPowerAll, diskReverted, diskTorn,
	addedLearner, promoted, addedVoter, removedFollower, removedLeader, shrankToOne,
	servedAloneAfter(addedLearner), servedAloneAfter(promoted), servedAloneAfter(addedVoter),
	servedAloneAfter(removedFollower), servedAloneAfter(removedLeader),
	deletedKey, deletedRange, readRange, limitedRange, countedRange, tookThen, tookElse,
	unansweredApplied, unansweredDropped,
}

var allCases = append(slices.Clone(requiredCases), quorumNeededOthers)

// cases counts occurrences.
type cases struct {
	mu     sync.Mutex
	counts map[occurrence]int
}

func (c *cases) add(name occurrence, count int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[occurrence]int{}
	}
	c.counts[name] += count
}

func (c *cases) count(name occurrence) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[name]
}

func (c *cases) addAll(other *cases) {
	for _, name := range allCases {
		c.add(name, other.count(name))
	}
}

func (c *cases) missing(required ...occurrence) []occurrence {
	return slices.DeleteFunc(slices.Clone(required), func(name occurrence) bool { return c.count(name) > 0 })
}

func (c *cases) String() (text string) {
	for _, name := range allCases {
		if count := c.count(name); count > 0 {
			text += fmt.Sprintf("\n  %d x %s", count, name)
		}
	}
	return text
}

// addOperation counts an operation by what its response shows.
func (c *cases) addOperation(o linear.Operation) {
	writes := 0
	for i, request := range o.Txn.Branch(o.Result) {
		if i == len(o.Result.Responses) {
			break // the checks report it
		}
		response := o.Result.Responses[i]
		switch isDelete := request.Kind == linear.Delete; {
		case isDelete && request.End == "" && response.Count > 0:
			c.add(deletedKey, 1)
		case isDelete && response.Count > 1:
			c.add(deletedRange, 1)
		case request.CountOnly && response.Count > 0:
			c.add(countedRange, 1)
		case response.More:
			c.add(limitedRange, 1)
		case len(response.KVs) > 1:
			c.add(readRange, 1)
		}
		if request.Kind == linear.Put || request.Kind == linear.Delete && response.Count > 0 {
			writes++
		}
	}
	if writes > 1 && len(o.Txn.If) > 0 {
		c.add(map[bool]occurrence{true: tookThen, false: tookElse}[o.Result.Succeeded], 1)
	}
}
