// Command promql evaluates alert rules with Prometheus's own engine, on samples that a test has scraped. It also lists
// the metrics that an expression uses. It is a separate Go module, so that Prometheus's dependencies do not change the
// library versions with which etcd is built.
//
// - `promql alerts RULES` reads Scrapes as JSON from stdin, and prints as JSON each alert that fired, and when.
// - `promql names` reads a JSON list of expressions from stdin, and prints as JSON the metrics of each.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/prometheus/common/model"
)

// Scrapes is a series of scrapes of one job's members.
type Scrapes struct {
	Job     string
	Scrapes []Scrape
}

// Scrape holds the metrics of all members at one moment.
type Scrape struct {
	Seconds float64
	Targets map[string]*string // by instance; null if the instance did not respond
}

// Firing is an alert that fired with one set of labels.
type Firing struct {
	Alert  string
	Labels map[string]string
	// From is the time at which the alert first fired.
	From float64
}

var parse = parser.NewParser(parser.Options{})

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "alerts":
		return alerts(args[1])
	case len(args) == 1 && args[0] == "names":
		return names()
	}
	return fmt.Errorf("usage: promql alerts RULES | promql names")
}

func names() error {
	var expressions []string
	if err := json.NewDecoder(os.Stdin).Decode(&expressions); err != nil {
		return err
	}
	found := make([][]string, len(expressions))
	for i, text := range expressions {
		expression, err := parse.ParseExpr(text)
		if err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
		for _, selectors := range parser.ExtractSelectors(expression) {
			for _, matcher := range selectors {
				if matcher.Name == model.MetricNameLabel {
					found[i] = append(found[i], matcher.Value)
				}
			}
		}
	}
	return json.NewEncoder(os.Stdout).Encode(found)
}

func alerts(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	rules, errs := rulefmt.Parse(text, false, model.LegacyValidation, parse, slog.New(slog.DiscardHandler))
	if len(errs) > 0 {
		return fmt.Errorf("%s: %v", path, errs)
	}
	var scrapes Scrapes
	if err := json.NewDecoder(bufio.NewReader(os.Stdin)).Decode(&scrapes); err != nil {
		return err
	}
	samples, err := memoryOf(scrapes)
	if err != nil {
		return err
	}
	engine := promql.NewEngine(promql.EngineOpts{
		MaxSamples: 50_000_000, Timeout: time.Minute, LookbackDelta: 5 * time.Minute, Parser: parse,
	})
	fired := []Firing{}
	for _, group := range rules.Groups {
		for _, rule := range group.Rules {
			if rule.Alert == "" {
				return fmt.Errorf("%s: only alerts are known here", path)
			}
			times, err := judge(engine, samples, rule, scrapes.Scrapes)
			if err != nil {
				return fmt.Errorf("%s: %w", rule.Alert, err)
			}
			fired = append(fired, times...)
		}
	}
	return json.NewEncoder(os.Stdout).Encode(fired)
}

// judge evaluates a rule after each scrape, as Prometheus does, and honours the rule's `for` duration.
func judge(engine *promql.Engine, samples memory, rule rulefmt.Rule, scrapes []Scrape) ([]Firing, error) {
	vectors, err := evaluate(engine, samples, rule.Expr, scrapes)
	if err != nil {
		return nil, err
	}
	pending, firing := map[uint64]float64{}, map[uint64]Firing{}
	for _, scrape := range scrapes {
		active := map[uint64]float64{}
		for _, metric := range vectors[scrape.time().UnixMilli()] {
			key := metric.Hash()
			since, known := pending[key]
			if !known {
				since = scrape.Seconds
			}
			active[key] = since
			if _, is := firing[key]; !is && scrape.Seconds-since >= time.Duration(rule.For).Seconds() {
				told := metric.Map()
				delete(told, model.MetricNameLabel)
				firing[key] = Firing{rule.Alert, told, scrape.Seconds}
			}
		}
		pending = active
	}
	var all []Firing
	for _, one := range firing {
		all = append(all, one)
	}
	slices.SortFunc(all, func(a, b Firing) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	return all, nil
}

func (s Scrape) time() time.Time { return time.UnixMilli(int64(s.Seconds * 1000)) }

// evaluate returns the series that an expression yields at each scrape, by the time in milliseconds. One range query
// gives the same result as an instant query for each scrape, and is much faster.
func evaluate(engine *promql.Engine, samples memory, expression string, scrapes []Scrape) (map[int64][]labels.Labels, error) {
	if len(scrapes) < 2 {
		return nil, fmt.Errorf("got %d scrapes; expected at least two", len(scrapes))
	}
	first, last := scrapes[0].time(), scrapes[len(scrapes)-1].time()
	step := scrapes[1].time().Sub(first)
	for i, scrape := range scrapes {
		if scrape.time().Sub(first) != time.Duration(i)*step {
			return nil, fmt.Errorf("scrape %d does not keep the interval of %s", i, step)
		}
	}
	query, err := engine.NewRangeQuery(context.Background(), samples, nil, expression, first, last, step)
	if err != nil {
		return nil, err
	}
	defer query.Close()
	matrix, err := query.Exec(context.Background()).Matrix()
	vectors := map[int64][]labels.Labels{}
	for _, series := range matrix {
		for _, point := range series.Floats {
			vectors[point.T] = append(vectors[point.T], series.Metric)
		}
	}
	return vectors, err
}

// memory holds samples by their labels.
type memory map[uint64]*series

type series struct {
	labels  labels.Labels
	samples []chunks.Sample
}

type point struct {
	t int64
	f float64
}

func (p point) ST() int64                     { return 0 }
func (p point) T() int64                      { return p.t }
func (p point) F() float64                    { return p.f }
func (p point) H() *histogram.Histogram       { return nil }
func (p point) FH() *histogram.FloatHistogram { return nil }
func (p point) Type() chunkenc.ValueType      { return chunkenc.ValFloat }
func (p point) Copy() chunks.Sample           { return p }

// memoryOf parses the texts of all scrapes. As in Prometheus, a series that disappears from a scrape ends with a
// staleness marker.
func memoryOf(scrapes Scrapes) (memory, error) {
	all := memory{}
	before := map[string]map[uint64]bool{}
	for _, scrape := range scrapes.Scrapes {
		at := int64(scrape.Seconds * 1000)
		for instance, text := range scrape.Targets {
			now := map[uint64]bool{}
			up := 0.0
			if text != nil {
				up = 1
				for line := range strings.Lines(*text) {
					line = strings.TrimSpace(line)
					if line == "" || line[0] == '#' {
						continue
					}
					if err := all.add(line, instance, scrapes.Job, at, now); err != nil {
						return nil, err
					}
				}
			}
			if err := all.add(fmt.Sprint("up ", up), instance, scrapes.Job, at, now); err != nil {
				return nil, err
			}
			for key := range before[instance] {
				if !now[key] {
					all[key].samples = append(all[key].samples, point{at, stale})
				}
			}
			before[instance] = now
		}
	}
	return all, nil
}

func (m memory) add(line, instance, job string, at int64, now map[uint64]bool) error {
	space := strings.LastIndexByte(line, ' ')
	if space < 0 {
		return fmt.Errorf("no sample: %q", line)
	}
	metric, err := labelsOf(line[:space], instance, job)
	if err != nil {
		return fmt.Errorf("%q: %w", line, err)
	}
	value, err := strconv.ParseFloat(line[space+1:], 64)
	if err != nil {
		return fmt.Errorf("%q: %w", line, err)
	}
	key := metric.Hash()
	if m[key] == nil {
		m[key] = &series{labels: metric}
	}
	m[key].samples = append(m[key].samples, point{at, value})
	now[key] = true
	return nil
}

// parsedLabels caches labelsOf, because every scrape repeats the same series.
var parsedLabels = map[[3]string]labels.Labels{}

func labelsOf(series, instance, job string) (labels.Labels, error) {
	key := [3]string{series, instance, job}
	if known, ok := parsedLabels[key]; ok {
		return known, nil
	}
	metric, err := parse.ParseMetric(series)
	if err == nil {
		parsedLabels[key] = labels.NewBuilder(metric).Set("instance", instance).Set("job", job).Labels()
	}
	return parsedLabels[key], err
}

// Querier implements storage.Queryable, so that the engine can query the samples.
func (m memory) Querier(_, _ int64) (storage.Querier, error) { return querier{m}, nil }

type querier struct{ memory }

func (q querier) Select(_ context.Context, _ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	set := &found{at: -1}
	for _, one := range q.memory {
		matches := func(m *labels.Matcher) bool { return m.Matches(one.labels.Get(m.Name)) }
		if !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !matches(m) }) {
			set.series = append(set.series, storage.NewListSeries(one.labels, one.samples))
		}
	}
	slices.SortFunc(set.series, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	return set
}

func (querier) LabelValues(context.Context, string, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, nil
}

func (querier) LabelNames(context.Context, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, nil
}

func (querier) Close() error { return nil }

type found struct {
	series []storage.Series
	at     int
}

func (f *found) Next() bool                        { f.at++; return f.at < len(f.series) }
func (f *found) At() storage.Series                { return f.series[f.at] }
func (f *found) Err() error                        { return nil }
func (f *found) Warnings() annotations.Annotations { return nil }
