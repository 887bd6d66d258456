package monitoring

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sort"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

var (
	jsonLine = regexp.MustCompile(`^\{"level":"(debug|info|warn|error|fatal)",` +
		`"ts":"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})",("logger":"[^"]+",)?` +
		`"caller":"[^"/]+/[^"/]+\.(go|rs):\d+","msg":"[^"].*\}$`)
	consoleLine = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})\t(debug|info|warn|error)\t` +
		`((raft|bbolt)\t)?[^\t/]+/[^\t/]+\.(go|rs):\d+\t[^\t]+(\t\{".*\})?$`)
	requestID = regexp.MustCompile(`ID:\d+`)
)

// entry is a parsed JSON log line that remembers the order of its fields.
type entry struct {
	names  []string
	fields map[string]any
}

func readEntry(t *testing.T, line string) entry {
	t.Helper()
	e := entry{fields: map[string]any{}}
	if err := json.Unmarshal([]byte(line), &e.fields); err != nil {
		t.Fatalf("%v: %s", err, line)
	}
	decoder := json.NewDecoder(strings.NewReader(line))
	_, _ = decoder.Token()
	for decoder.More() {
		name, err := decoder.Token()
		if err != nil {
			t.Fatal(err)
		}
		e.names = append(e.names, name.(string))
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			t.Fatal(err)
		}
	}
	return e
}

// text returns a field with its spacing normalized and its request ID masked, because both vary between runs of etcd.
func (e entry) text(name string) string {
	text := strings.Join(strings.Fields(fmt.Sprint(e.fields[name])), " ")
	return requestID.ReplaceAllString(text, "ID:1")
}

// TestLogFormatMatchesEtcd checks that the logs of Quorate have the same format as those of etcd.
func TestLogFormatMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	t.Run("lines", logLines)
	t.Run("console", logConsole)
	t.Run("wrong options", logOptions)
	t.Run("rotation", logRotation)
	t.Run("journal", logJournal)
	t.Run("zone", logZone)
}

// logLines checks that every line has etcd's format, that the messages which tools wait for appear, and that slow
// requests are logged with the same fields.
func logLines(t *testing.T) {
	p := fixture.LaunchPair(t, "--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns")
	out := fixture.Both(func(kind harness.Kind) string {
		m := p[kind]
		client := m.Client()
		ctx := t.Context()
		must := func(_ any, err error) {
			if err != nil {
				t.Error(kind, err)
			}
		}
		must(client.Put(ctx, "a\"b\n", "hello"))
		must(client.Get(ctx, "a", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)))
		must(client.Get(ctx, "a\"b\n", clientv3.WithSerializable(), clientv3.WithLimit(3)))
		must(client.Txn(ctx).If(clientv3.Compare(clientv3.Value("a"), "=", "1"), clientv3.Compare(clientv3.Version("a"), ">", 0)).
			Then(clientv3.OpPut("a", "b")).Else(clientv3.OpGet("a"), clientv3.OpPut("c", "d", clientv3.WithPrevKV())).Commit())
		must(client.Txn(ctx).Then(clientv3.OpGet("c")).Commit())
		must(client.Delete(ctx, "zz"))
		must(client.Delete(ctx, "c"))
		must(client.Compact(ctx, 2, clientv3.WithCompactPhysical()))
		if _, err := client.Get(ctx, "c", clientv3.WithRev(1)); err == nil {
			t.Error("a read at a compacted revision succeeded")
		}
		must(client.MemberList(ctx))
		client.Close() // etcd does not stop while a client is connected
		if err := m.Stop(); err != nil {
			return err.Error()
		}
		var logged []string
		log := m.LastLog()
		for _, line := range expect.SplitLines(strings.TrimSpace(log)) {
			if !jsonLine.MatchString(line) {
				t.Errorf("%s: malformed log line: %s", kind, line)
				continue
			}
			e := readEntry(t, line)
			var values []string
			switch e.fields["msg"] {
			case "request stats":
				values = []string{"response type", "request count", "request size", "response count", "request content"}
			case "apply request took too long":
				if !strings.Contains(e.text("request"), "key:") { // an internal request of the cluster
					continue
				}
				values = []string{"expected-duration", "prefix", "request", "response", "error"}
			default:
				continue
			}
			if strings.Contains(line, "readiness-probe") || strings.Contains(line, "Health") {
				continue
			}
			names := slices.DeleteFunc(slices.Clone(e.names), func(name string) bool {
				return slices.Contains([]string{"queue", "sync", "quorum", "apply", "send", "read"}, name)
			})
			text := strings.Join(names, ",")
			for _, name := range values {
				text += "\n   " + name + "=" + e.text(name)
			}
			logged = append(logged, text)
			if kind == harness.Ours && strings.Contains(text, "KV/Put") &&
				!strings.HasSuffix(strings.Join(e.names, ","), ",queue,sync,quorum,apply,send") {
				t.Errorf("the line has no breakdown by stage: %s", line)
			}
		}
		for _, wanted := range []string{`"msg":"ready to serve client requests"`, `"msg":"starting an etcd server"`,
			`"msg":"serving client traffic insecurely; this is strongly discouraged!","traffic":"`, `"snapshot-catchup-entries":`,
			`"v2-deprecation":"write-only"`, `"msg":"published local member to cluster through raft"`,
			`"msg":"finished scheduled compaction"`, `"msg":"closed etcd server"`} {
			if !strings.Contains(log, wanted) {
				t.Errorf("%s never logs %s", kind, wanted)
			}
		}
		sort.Strings(logged)
		return strings.Join(logged, "\n")
	})
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

func logConsole(t *testing.T) {
	for _, m := range fixture.LaunchPair(t, "--log-format=console") {
		fields := 0
		for _, line := range expect.SplitLines(strings.TrimSpace(m.LastLog())) {
			if strings.Contains(line, "ETCD_VERIFY") { // logged before the format is configured
				continue
			}
			match := consoleLine.FindStringSubmatch(line)
			if match == nil {
				t.Errorf("%s: malformed log line: %s", m.Kind, line)
				continue
			}
			if match[6] != "" && json.Valid([]byte(match[6])) {
				fields++
				if strings.Contains(match[6], `":"`) || strings.Contains(match[6], `","`) {
					t.Errorf("%s: console fields lack spaces: %s", m.Kind, line)
				}
			}
		}
		if fields < 5 {
			t.Errorf("%s: %d lines have fields\n%s", m.Kind, fields, m.LastLog())
		}
	}
}

// logOptions checks that both servers reject invalid logging and tracing flags with the same error.
func logOptions(t *testing.T) {
	harness.Parallel(t)
	file := filepath.Join(t.TempDir(), "x.log")
	rotation := func(text string) []string {
		return []string{"--enable-log-rotation", "--log-outputs=" + file, "--log-rotation-config-json=" + text}
	}
	for _, flags := range [][]string{
		{"--logger=capnslog"}, {"--logger=foo"}, {"--log-format=foo"}, {"--log-outputs=a,default"},
		{"--log-outputs=systemd/journal,stderr"}, {"--log-outputs=systemd/journal,default"},
		{"--log-outputs=/nonexistent/dir/x"}, {"--log-outputs=/tmp"}, {"--log-outputs=foo:bar"}, {"--log-outputs="},
		{"--enable-log-rotation"}, {"--enable-log-rotation", "--log-outputs=a,b"}, rotation("{"), rotation(""), rotation("{\"a\" 1}"),
		rotation(`{"maxsize":"x"}`), rotation(`{"maxage":1.5}`), rotation(`{"compress":1}`), rotation(`{"filename":[]}`), rotation("[]"),
		rotation(`{"maxsize":true}`), rotation(`{"maxsize":99999999999999999999}`), rotation("tru"), rotation("{} x"),
		{"--enable-distributed-tracing", "--distributed-tracing-sampling-rate=-1"},
		{"--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000001"},
	} {
		out := fixture.Both(func(kind harness.Kind) string {
			m := harness.NewMember(kind, t.TempDir(), flags...)
			t.Cleanup(m.Kill)
			if err := m.Spawn(); err != nil {
				return err.Error()
			}
			select {
			case <-m.Exited():
			case <-time.After(harness.StartTimeout):
				return "serves"
			}
			lines := expect.SplitLines(strings.TrimSpace(m.LastLog()))
			var last struct{ Level, Msg, Error string }
			if err := json.Unmarshal([]byte(lines[len(lines)-1]), &last); err != nil {
				return m.LastLog()
			}
			return fmt.Sprintln(m.ExitCode(), last)
		})
		if out[0] != out[1] {
			t.Errorf("%q\n%s", flags, expect.SideBySide(out[0], out[1]))
		}
	}
}

// logRotation checks that both servers name and compress a rotated log file in the same way.
func logRotation(t *testing.T) {
	out := fixture.Both(func(kind harness.Kind) string {
		dir := filepath.Join(t.TempDir(), "new")
		m := harness.NewMember(kind, t.TempDir(), "--log-outputs="+filepath.Join(dir, "etcd.log"), "--enable-log-rotation",
			`--log-rotation-config-json={"maxsize":1,"maxbackups":2,"compress":true}`,
			"--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns")
		t.Cleanup(m.Kill)
		if err := m.Start(); err != nil {
			return err.Error()
		}
		writeLog(t, m, 48)
		shape := func(name string) string { return regexp.MustCompile(`\d`).ReplaceAllString(name, "0") }
		var names []string
		for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			files, err := os.ReadDir(dir)
			if err != nil {
				return err.Error()
			}
			names = nil
			for _, file := range files {
				info, err := file.Info()
				if err != nil {
					continue
				}
				names = append(names, fmt.Sprintf("%s %s %v", shape(file.Name()), info.Mode(), info.Size() <= 1<<20))
			}
			if len(names) == 3 && strings.HasPrefix(names[0], "etcd-") && strings.Contains(names[0], ".gz ") &&
				strings.Contains(names[1], ".gz ") {
				break
			}
		}
		return strings.Join(names, "\n")
	})
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
	if !strings.Contains(out[0], "etcd-0000-00-00T00-00-00.000.log.gz -rw-------") {
		t.Errorf("etcd rotated nothing:\n%s", out[0])
	}
}

// writeLog sends n puts, each of which makes the member log two 60 KB lines about a slow request.
func writeLog(t *testing.T, m *harness.Member, n int) {
	t.Helper()
	client := m.Client()
	defer client.Close()
	for i := range n {
		if _, err := client.Put(t.Context(), fmt.Sprint(i%2, strings.Repeat("x", 60_000)), "x"); err != nil {
			t.Fatal(err)
		}
	}
}

// logJournal listens on the journal's socket and checks that both servers send the same fields to it.
func logJournal(t *testing.T) {
	const socket = "/run/systemd/journal/socket"
	if _, err := os.Stat(socket); err == nil {
		t.Skip("a real journal is running on this machine")
	}
	if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		t.Skipf("cannot create a journal socket: %v", err)
	}
	listener, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Skipf("cannot create a journal socket: %v", err)
	}
	defer os.Remove(socket)
	defer listener.Close()
	logged := map[string]string{}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.NewMember(kind, t.TempDir(), "--log-outputs=systemd/journal")
		t.Cleanup(m.Kill)
		if err := m.Spawn(); err != nil {
			t.Fatal(err)
		}
		buffer := make([]byte, 1<<20)
		for logged[kind.String()] == "" {
			_ = listener.SetReadDeadline(time.Now().Add(harness.StartTimeout))
			n, err := listener.Read(buffer)
			if err != nil {
				t.Fatalf("%s: %v\n%s", kind, err, m.LogTail(5))
			}
			fields := readDatagram(buffer[:n])
			if strings.Contains(fields["MESSAGE"], "ready to serve client requests") {
				if !jsonLine.MatchString(strings.TrimSuffix(fields["MESSAGE"], "\n")) {
					t.Errorf("%s: malformed log line: %q", kind, fields["MESSAGE"])
				}
				if fields["PACKAGE"] == "" || fields["SYSLOG_IDENTIFIER"] == "" {
					t.Errorf("%s: %q", kind, fields)
				}
				names := make([]string, 0, len(fields))
				for name := range fields {
					names = append(names, name)
				}
				sort.Strings(names)
				logged[kind.String()] = fmt.Sprint(names, fields["PRIORITY"], strings.HasSuffix(fields["MESSAGE"], "\n"))
			}
		}
		m.Kill()
		if strings.Contains(m.LastLog(), "ready to serve") {
			t.Errorf("%s: the lines are on stderr, too", kind)
		}
	}
	if logged["etcd"] != logged["quorate"] {
		t.Error(expect.SideBySide(logged["etcd"], logged["quorate"]))
	}
}

// readDatagram parses a datagram of the native journal protocol.
func readDatagram(data []byte) map[string]string {
	fields := map[string]string{}
	for len(data) > 0 {
		end := bytes.IndexAny(data, "=\n")
		if end < 0 {
			break
		}
		name := string(data[:end])
		if data[end] == '=' {
			value, rest, _ := bytes.Cut(data[end+1:], []byte("\n"))
			fields[name], data = string(value), rest
			continue
		}
		length := int(binary.LittleEndian.Uint64(data[end+1:]))
		fields[name], data = string(data[end+9:end+9+length]), data[end+10+length:]
	}
	return fields
}

// logZone checks that log timestamps use the time zone in TZ.
func logZone(t *testing.T) {
	if _, err := os.Stat("/usr/share/zoneinfo/Asia/Kolkata"); err != nil {
		t.Skip("the time zone database is not installed")
	}
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.NewMember(kind, t.TempDir())
		m.Env = append(m.Env, "TZ=Asia/Kolkata")
		t.Cleanup(m.Kill)
		if err := m.Start(); err != nil {
			return err.Error()
		}
		var first struct{ Ts string }
		line, _, _ := strings.Cut(m.LastLog(), "\n")
		if err := json.Unmarshal([]byte(line), &first); err != nil {
			return err.Error()
		}
		at, err := time.Parse("2006-01-02T15:04:05.000000Z0700", first.Ts)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(first.Ts[26:], time.Since(at).Abs() < time.Minute)
	})
	if out[0] != out[1] || out[0] != "+0530true" {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

// TestLogBlocked checks that puts continue while stderr is a pipe that nothing reads, and that the log later reports
// the dropped lines.
func TestLogBlocked(t *testing.T) {
	harness.Parallel(t)
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	fifo, script := filepath.Join(dir, "fifo"), filepath.Join(dir, "etcd")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprintf("#!/bin/sh\nexec %s \"$@\" 2>%s\n", tools.Ours, fifo)
	if err := harness.WriteScript(script, text); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(fifo, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	m := harness.Prepare(t, harness.Ours, "--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns")
	m.Bin = script
	harness.MustStart(t, m)
	now, _, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	writeLog(t, m, 300) // more than the queue holds
	if _, peak, err := m.Memory(); err != nil || peak > now+150 {
		t.Errorf("memory was %d MiB, and then %d: %v", now, peak, err)
	}
	lost := make(chan float64, 1)
	go func() {
		defer close(lost)
		lines := bufio.NewReaderSize(pipe, 1<<20)
		for {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				return
			}
			var e struct {
				Msg   string
				Count float64
			}
			if json.Unmarshal(line, &e) == nil && e.Msg == "log lines were dropped" {
				lost <- e.Count
				_, _ = lines.WriteTo(nopWriter{})
				return
			}
		}
	}()
	select {
	case count := <-lost:
		if count < 1 {
			t.Errorf("%v lines were lost", count)
		}
	case <-time.After(20 * time.Second):
		t.Error("the log does not report the dropped lines")
	}
	harness.MustStop(t, m)
}

type nopWriter struct{}

func (nopWriter) Write(p []byte) (int, error) { return len(p), nil }

// TestLogClosed checks that a member keeps serving, and stops cleanly, after the reader of its stderr has exited.
func TestLogClosed(t *testing.T) {
	harness.Parallel(t)
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(t.TempDir(), "etcd")
	text := fmt.Sprintf("#!/bin/bash\nexec %s \"$@\" 2> >(head -c 100 >/dev/null)\n", tools.Ours)
	if err := harness.WriteScript(script, text); err != nil {
		t.Fatal(err)
	}
	m := harness.Prepare(t, harness.Ours, "--warning-unary-request-duration=1ns")
	m.Bin = script
	harness.MustStart(t, m)
	writeLog(t, m, 20)
	harness.MustStop(t, m)
}

// TestLogFullDisk checks that puts continue while the log's disk is full, and that the log reports the dropped lines
// once there is space again.
func TestLogFullDisk(t *testing.T) {
	harness.Parallel(t)
	m := harness.Prepare(t, harness.Ours, "--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns")
	disk := fixture.SmallDisk(t, 2)
	t.Cleanup(m.Kill)
	filler, log := filepath.Join(disk, "filler"), filepath.Join(disk, "etcd.log")
	if err := os.WriteFile(filler, make([]byte, 1_500_000), 0o600); err != nil {
		t.Fatal(err)
	}
	m.Flags = append(m.Flags, "--log-outputs="+log)
	harness.MustStart(t, m)
	writeLog(t, m, 40)
	if err := os.WriteFile(filepath.Join(disk, "more"), make([]byte, 1<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	writeLog(t, m, 5)
	if err := os.RemoveAll(filler); err != nil {
		t.Fatal(err)
	}
	_ = os.Remove(filepath.Join(disk, "more"))
	writeLog(t, m, 1)
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		text, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), "log lines were dropped") {
			last := expect.SplitLines(strings.TrimSpace(string(text)))
			if !jsonLine.MatchString(last[len(last)-1]) {
				t.Errorf("the last line is incomplete: %.200s", last[len(last)-1])
			}
			break
		}
		if time.Now().After(end) {
			t.Fatalf("the log does not report the dropped lines: %d bytes", len(text))
		}
	}
	harness.MustStop(t, m)
}
