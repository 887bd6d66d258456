package observe

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// TopRow is a quorate.v1.Traffic without its name.
type TopRow struct {
	Writes      int64 `json:"writes,string"`
	WriteBytes  int64 `json:"write_bytes,string"`
	Reads       int64 `json:"reads,string"`
	ReadBytes   int64 `json:"read_bytes,string"`
	WatchEvents int64 `json:"watch_events,string"`
	WatchBytes  int64 `json:"watch_bytes,string"`
}

func (r TopRow) plus(o TopRow) TopRow {
	return TopRow{r.Writes + o.Writes, r.WriteBytes + o.WriteBytes, r.Reads + o.Reads, r.ReadBytes + o.ReadBytes,
		r.WatchEvents + o.WatchEvents, r.WatchBytes + o.WatchBytes}
}

type topNamedRow struct {
	Name []byte
	TopRow
}

type topSlowRequest struct {
	Method, User, Client string
	Key                  []byte
}

// topLine is a line of the JSON stream of Top.
type topLine struct {
	Result struct {
		Total           TopRow
		Prefixes, Users []topNamedRow
		Slowest         []topSlowRequest
	}
	Error struct {
		Code    int
		Message string
	}
}

// topSums is the sum of several reports.
type topSums struct {
	Total           TopRow
	Prefixes, Users map[string]TopRow
	Slowest         []topSlowRequest
}

// TopViewer reads the reports of one member.
type TopViewer struct {
	t     *testing.T
	Body  io.Closer
	lines *json.Decoder
	First topLine
}

// PostExplorer calls a method of quorate.v1 through the JSON gateway.
func PostExplorer(t *testing.T, m *harness.Member, method, token, body string) *http.Response {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.StartTimeout)
	t.Cleanup(cancel)
	request, err := http.NewRequestWithContext(ctx, "POST", m.ClientURL()+"/quorate/v1/"+method, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// ViewTop returns after the first line, so the member counts everything that happens later.
func ViewTop(t *testing.T, m *harness.Member, token, fields string) *TopViewer {
	t.Helper()
	body := PostExplorer(t, m, "top", token, `{"interval_ms":1`+fields+`}`).Body
	v := &TopViewer{t: t, Body: body, lines: json.NewDecoder(body)}
	v.First = v.Next()
	return v
}

func (v *TopViewer) Next() (line topLine) {
	v.t.Helper()
	if err := v.lines.Decode(&line); err != nil {
		v.t.Fatal(err)
	}
	return line
}

// Until sums the reports up to the one that counts the key marker. The marker's duration may be in the next report.
func (v *TopViewer) Until(marker string) topSums {
	v.t.Helper()
	sums := topSums{Prefixes: map[string]TopRow{}, Users: map[string]TopRow{}}
	for sums.Prefixes[marker] == (TopRow{}) {
		line := v.Next()
		if line.Error.Code != 0 {
			v.t.Fatal(line.Error)
		}
		sums.Total = sums.Total.plus(line.Result.Total)
		sums.Slowest = append(sums.Slowest, line.Result.Slowest...)
		for _, row := range line.Result.Prefixes {
			sums.Prefixes[string(row.Name)] = sums.Prefixes[string(row.Name)].plus(row.TopRow)
		}
		for _, row := range line.Result.Users {
			sums.Users[string(row.Name)] = sums.Users[string(row.Name)].plus(row.TopRow)
		}
	}
	return sums
}

// End returns the error that ends the stream.
func (v *TopViewer) End() string {
	v.t.Helper()
	line := v.First
	for line.Error.Code == 0 {
		line = v.Next()
	}
	return line.Error.Message
}
