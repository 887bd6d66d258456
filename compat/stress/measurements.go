package stress

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A measure is a number for which less is better. Times are in seconds.
type measure string

const (
	failedWrites    measure = "failed writes"
	failedReads     measure = "failed reads"
	failedBurst     measure = "failed requests of bursts"
	writeGap        measure = "seconds without a write"
	lockGap         measure = "seconds without a lock"
	campaignGap     measure = "seconds without a won campaign"
	elections       measure = "elections"
	leasesLost      measure = "leases lost"
	sessionsEnded   measure = "sessions ended"
	watchesCanceled measure = "watches cancelled"
	recovery        measure = "seconds until all clients were served again"
)

// measures has all measures, grouped by the table that reports them.
var measures = [][]measure{
	{failedWrites, failedReads, failedBurst, leasesLost, sessionsEnded, watchesCanceled},
	{elections, writeGap, lockGap, campaignGap, recovery},
}

// errorTextsMax bounds the distinct error texts that a tally retains for one measure.
const errorTextsMax = 8

// A tally has the measures of one episode on one cluster. A request counts for the episode in which
// it began.
type tally struct {
	mu     sync.Mutex
	values map[measure]float64
	causes map[measure]map[string]int
}

func newTally() *tally {
	return &tally{values: map[measure]float64{}, causes: map[measure]map[string]int{}}
}

// count adds one to a measure if err is not nil.
func (t *tally) count(m measure, err error) {
	if err == nil {
		return
	}
	t.note(m, fmt.Sprintf("%.120s", err))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.values[m]++
}

// note records a cause of a measure for the report.
func (t *tally) note(m measure, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.causes[m] == nil {
		t.causes[m] = map[string]int{}
	}
	if t.causes[m][text] > 0 || len(t.causes[m]) < errorTextsMax {
		t.causes[m][text]++
	}
}

// raise sets a measure to value unless it is higher already.
func (t *tally) raise(m measure, value float64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.values[m] = max(t.values[m], value)
}

func (t *tally) value(m measure) float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.values[m]
}

// explain lists the errors behind a count, one per line.
func (t *tally) explain(m measure) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var text strings.Builder
	for _, cause := range slices.Sorted(maps.Keys(t.causes[m])) {
		fmt.Fprintf(&text, "\n    %d x %s", t.causes[m][cause], cause)
	}
	return text.String()
}

// A probe shows whether one client is being served. Times are relative to the start of the run.
type probe struct {
	name   string
	newest atomic.Int64 // when the newest of the successful requests began
	cause  atomic.Value // the text of the last error
}

// failed notes err for the report, unless it is nil.
func (p *probe) failed(err error) {
	if err != nil {
		p.cause.Store(fmt.Sprintf("%.120s", err))
	}
}

func (p *probe) String() string {
	if cause := p.cause.Load(); cause != nil {
		return fmt.Sprintf("%s (last error: %s)", p.name, cause)
	}
	return p.name
}

func (p *probe) served(begun time.Duration) { raiseTo(&p.newest, int64(begun)) }

func (p *probe) isServedSince(moment time.Duration) bool { return p.newest.Load() >= int64(moment) }

// raiseTo sets a variable to value unless it is higher already, and returns its former value.
func raiseTo(variable *atomic.Int64, value int64) int64 {
	for {
		if old := variable.Load(); old >= value || variable.CompareAndSwap(old, value) {
			return old
		}
	}
}

// violationsMax bounds the report of one run.
const violationsMax = 20

// violations collects failed safety checks. It is a linear.Reporter.
type violations struct {
	mu    sync.Mutex
	texts []string
}

func (v *violations) Helper() {}

func (v *violations) Errorf(format string, args ...any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.texts) < violationsMax {
		v.texts = append(v.texts, fmt.Sprintf(format, args...))
	}
}

func (v *violations) list() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.texts)
}
