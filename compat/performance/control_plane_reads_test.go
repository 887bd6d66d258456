//go:build soak

package performance

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/measure"
)

const (
	timedLists   = 25
	checkedLists = 200
	// tick is the time between two steady writes.
	tick = 10 * time.Millisecond
)

var quietResources = []string{"pods", "services", "limitranges", "podtemplates", "resourcequotas"}

// A pair is a control plane on etcd and one on Quorate, in this order.
type pair [2]*plane

// TestMeasureKubernetesReads measures what users of kube-apiserver notice of early progress notifications, and what
// those cost the API server. It fails if a list misses a preceding write.
func TestMeasureKubernetesReads(t *testing.T) {
	rounds := harness.Scaled(t, "rounds", 1, 5)
	period := time.Duration(7) * time.Second
	one := pair{startPlane(t, harness.Real, 1), startPlane(t, harness.Ours, 1)}
	three := pair{startPlane(t, harness.Real, 3), startPlane(t, harness.Ours, 3)}
	for _, p := range three {
		p.startControllers()
	}

	t.Log("evidence: | measurement | endpoints | etcd | Quorate | Quorate / etcd | notifications per round, etcd; Quorate |")
	t.Log("evidence: |---|---|---|---|---|---|")
	row := func(name string, planes pair, round func() [2]float64) {
		var etcd, ours, ratios []float64
		before := [2]int{planes[0].notifications(), planes[1].notifications()}
		for range rounds {
			got := round()
			etcd, ours, ratios = append(etcd, got[0]), append(ours, got[1]), append(ratios, got[1]/got[0])
		}
		t.Logf("evidence: | %s | %d | %.1f | %.1f | x%.3f (%.3f to %.3f) | %d; %d |", name, planes[0].members,
			measure.MedianOf(etcd), measure.MedianOf(ours), measure.MedianOf(ratios), slices.Min(ratios), slices.Max(ratios),
			(planes[0].notifications()-before[0])/rounds, (planes[1].notifications()-before[1])/rounds)
	}
	row("consistent list after a write, ms", one, one.inTurn((*plane).medianList))
	row("consistent list after a write, ms", three, three.inTurn((*plane).medianList))
	row("API server's CPU, idle, ms/s", three, three.cpu(period, func(*plane, int) {}))
	row("API server's CPU, 100 writes/s, ms/s", three, three.cpu(period, func(p *plane, _ int) { p.write("secrets") }))
	row("API server's CPU, 100 writes/s and 10 lists/s, ms/s", three, three.cpu(period, (*plane).writeAndList))
	row("deletion of 20 namespaces, s", three,
		three.inTurn(func(p *plane) float64 { return p.deleteNamespaces(20).Seconds() }))

	for range rounds * checkedLists {
		one[1].checkList()
		three[1].checkList()
	}
	version := expect.ResultOf(exec.Command("kube-apiserver", "--version").Output())(t)
	t.Logf("evidence: %s: none of %d further lists on Quorate missed a preceding write",
		strings.TrimSpace(string(version)), 2*rounds*checkedLists)
}

func (planes pair) inTurn(run func(*plane) float64) func() [2]float64 {
	return func() [2]float64 { return [2]float64{run(planes[0]), run(planes[1])} }
}

// cpu measures the API servers' CPU time while each takes a step per tick. They run at the same time, half a tick
// apart, so that the machine's noise affects both alike.
func (planes pair) cpu(period time.Duration, step func(p *plane, number int)) func() [2]float64 {
	return func() (millisPerSecond [2]float64) {
		var both sync.WaitGroup
		begun := time.Now()
		for i, p := range planes {
			both.Go(func() {
				before := measure.ProcessCPUTime(p.t, p.pid)
				for number := range int(period / tick) {
					time.Sleep(time.Until(begun.Add(time.Duration(2*number+i) * tick / 2)))
					step(p, number)
				}
				millisPerSecond[i] = 1000 * (measure.ProcessCPUTime(p.t, p.pid) - before).Seconds() / period.Seconds()
			})
		}
		both.Wait()
		return millisPerSecond
	}
}

// writeAndList adds lists that are too far apart to gain from the early notifications that they cause.
func (p *plane) writeAndList(number int) {
	p.write("secrets")
	if number%10 == 0 {
		p.call("GET", inDefault+quietResources[number/10%len(quietResources)], "")
	}
}

// medianList alternately writes a secret and lists the pods. It returns the median time of a list in milliseconds.
func (p *plane) medianList() float64 {
	var millis []float64
	for range timedLists {
		written := p.write("secrets")
		begun := time.Now()
		listed := p.call("GET", inDefault+"pods", "").Metadata.ResourceVersion
		millis = append(millis, 1000*time.Since(begun).Seconds())
		if listed < written {
			p.t.Fatalf("a list has revision %d after a write at %d", listed, written)
		}
	}
	return measure.MedianOf(millis)
}

// checkList makes a list that needs both an event and a later progress notification.
func (p *plane) checkList() {
	written := p.write("configmaps")
	p.write("secrets")
	items := p.call("GET", inDefault+"configmaps", "").Items
	if !slices.ContainsFunc(items, func(item object) bool { return item.Metadata.ResourceVersion == written }) {
		p.t.Fatalf("a list misses the write at revision %d: %v", written, items)
	}
}

// deleteNamespaces creates namespaces with a few objects, and returns the time from the first request to delete one
// until all are gone. That includes five seconds for which the namespace controller always waits.
func (p *plane) deleteNamespaces(count int) time.Duration {
	var paths []string
	for range count {
		path := namespaces + "/" + p.call("POST", namespaces, `{"metadata": {"generateName": "n"}}`).Metadata.Name
		p.create(path+"/secrets", "secret")
		paths = append(paths, path)
	}
	for _, path := range paths {
		p.waitFor(path + "/serviceaccounts/default")
		p.waitFor(path + "/configmaps/kube-root-ca.crt")
	}
	revision := p.call("GET", namespaces, "").Metadata.ResourceVersion
	watch := expect.ResultOf(p.open("GET", fmt.Sprint(namespaces, "?watch=true&resourceVersion=", revision), ""))(p.t)
	defer watch.Close()

	begun := time.Now()
	for _, path := range paths {
		p.call("DELETE", path, "")
	}
	for events := json.NewDecoder(watch); count > 0; {
		var event struct{ Type string }
		expect.Succeeds(p.t)(nil, events.Decode(&event))
		if event.Type == "DELETED" {
			count--
		}
	}
	return time.Since(begun)
}
