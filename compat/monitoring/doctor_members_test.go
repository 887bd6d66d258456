package monitoring

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// doctorLostMember gives the member a name that a shell or a flag parser would misread.
func doctorLostMember(d *doctorCase) {
	d.prepare(3)
	const name = "-m3's $(>ran)`>ran`;>ran"
	d.Members[2].Name = name
	for _, m := range d.Members {
		m.Initial = strings.Replace(m.Initial, "m3=", name+"=", 1)
	}
	lost := d.start()
	d.Settle()
	lost.Kill()
	found := d.allFind("unreachable", name, "member remove")
	d.paste(d.printed("Start it", "doctor"))
	d.paste(d.printed("member remove", "doctor", "--details"))
	d.paste(d.printed("Checks not made", "cluster", "status"))
	if len(d.files("ran*")) > 0 || len(expect.ResultOf(d.ClientOf(d.Members[0]).MemberList(d.t.Context()))(d.t).Members) != 3 {
		d.t.Fatal("pasting the whole output has run a name or a last resort")
	}
	d.replace(found, lost)
}

func doctorNoQuorum(d *doctorCase) {
	d.prepare(3)
	d.start()
	lose := func() {
		d.Settle()
		d.Members[1].Kill()
		d.Members[2].Kill()
	}
	lose()
	d.allFind("no-quorum", "2 of 3", "no leader")
	d.Start(d.Members[1:]...)
	d.awaitHealth()

	// Now the login fails too, and the majority does not return.
	fixture.EnableRoot(d.t, d.Cluster, "pw")
	d.flags = append(d.flags, "--user=root:pw")
	lose()
	d.finds("no-quorum", "no leader", "utl rescue")
	if !strings.Contains(fmt.Sprint(d.report("doctor").Unchecked), "member list") {
		d.t.Error("doctor does not say that the other members are unknown")
	}
	m := d.Members[0]
	m.Kill()
	if err := m.Spawn(); err != nil {
		d.t.Fatal(err)
	}
	expect.Eventually(d.t, "doctor explains the silent port", func() bool {
		found := fmt.Sprint(d.report("doctor").Findings)
		return strings.Contains(found, "no-quorum") && strings.Contains(found, "local.sock")
	})
	m.Kill()
	d.quorate("utl", "rescue", m.Dir, "--output-dir", m.Dir+".new", "--name", m.Name, "--initial-advertise-peer-urls", m.PeerURL())
	m.Dir, m.Initial = m.Dir+".new", ""
	d.Start(m)
}

func doctorUnstarted(d *doctorCase) {
	d.prepare(1)
	d.start()
	expect.Succeeds(d.t)(d.Client().MemberAddAsLearner(d.t.Context(), []string{fixture.LocalURL("http", harness.FreePort())}))
	d.follow(d.allFind("unstarted"))
}

// doctorEndpoints reaches members only at other addresses than they advertise, as with a container's published ports.
func doctorEndpoints(d *doctorCase) {
	d.prepare(3)
	for _, m := range d.Members {
		m.Flags = append(m.Flags, "--advertise-client-urls="+fixture.LocalURL("http", harness.FreePort()))
	}
	d.start()
	own := "--endpoints=" + strings.Join(harness.Endpoints(d.Members), ",")
	other := &doctorCase{t: d.t, kind: d.kind}
	other.prepare(1)
	d.flags = []string{own + "," + other.start().Endpoint()}
	d.finds("several-clusters")
	d.flags = []string{own}
	expect.Eventually(d.t, "doctor names the advertised URLs", func() bool {
		return strings.Contains(fmt.Sprint(d.report("doctor").Unchecked), "--advertise-client-urls")
	})
}

// doctorForcedSplit makes a cluster of its own from a member that the others cannot reach.
func doctorForcedSplit(d *doctorCase) {
	d.prepare(3)
	forced := d.start()
	for _, m := range d.Members {
		m.Kill()
	}
	forced.Flags = append(forced.Flags, "--force-new-cluster", "--listen-peer-urls="+fixture.LocalURL("http", harness.FreePort()))
	harness.MustStart(d.t, forced)
	d.Start(d.Members[:2]...)
	d.flags = []string{"--endpoints=" + strings.Join(harness.Endpoints(d.Members), ",")}
	d.finds("several-clusters", "does not list it")
	// The old cluster still counts after it has lost its quorum.
	d.Members[1].Kill()
	d.finds("several-clusters", "m1 runs, but m3 does not list it")
	d.flags = []string{"--endpoints=" + forced.Endpoint()}
	if d.kind == harness.Ours {
		d.finds("other-history", "--force-new-cluster", d.Members[0].PeerURL())
	}
	d.Members[0].Kill()
}

// A linkFault may delay or change a piece of a response. It gets nil for a new connection, and returns false to close it.
type linkFault func(piece []byte) bool

// relay returns a URL that leads to another one. pass also gets the start of the connection's first request.
// harness.Network is of no use here, because the time in which it accepts a connection counts as a slow link.
func (d *doctorCase) relay(to string, pass func(request string, piece []byte) bool) string {
	listener := expect.ResultOf(net.Listen("tcp", fixture.LocalAddress(harness.FreePort())))(d.t)
	d.t.Cleanup(func() { listener.Close() })
	serve := func(client net.Conn) {
		defer client.Close()
		buffer := make([]byte, 8<<10)
		n, _ := client.Read(buffer)
		request := string(buffer[:n])
		if !pass(request, nil) {
			return
		}
		server, err := net.Dial("tcp", strings.TrimPrefix(to, "http://"))
		if err != nil {
			return
		}
		go func() {
			_, _ = io.Copy(server, io.MultiReader(strings.NewReader(request), client))
			server.Close()
		}()
		for n, err := server.Read(buffer); err == nil && pass(request, buffer[:n]); n, err = server.Read(buffer) {
			_, _ = client.Write(buffer[:n])
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client)
		}
	}()
	return "http://" + listener.Addr().String()
}

// disturb applies a fault to the peer port of a member that is not started yet, while isOn is set. If sender is not
// nil, only the connections of that member are affected.
func (d *doctorCase) disturb(m, sender *harness.Member, isOn *atomic.Bool, fault linkFault) {
	m.Advertise = d.relay(m.PeerURL(), func(request string, piece []byte) bool {
		return !isOn.Load() || sender != nil && !strings.Contains(request, sender.AdvertisedPeerURL()) || fault(piece)
	})
	for _, each := range d.Members {
		each.Initial = strings.Replace(each.Initial, m.PeerURL(), m.Advertise, 1)
	}
}

func doctorCutLinks(d *doctorCase) {
	d.prepare(3)
	var isCut atomic.Bool
	for i, sender := range []*harness.Member{d.Members[2], d.Members[2], nil} {
		d.disturb(d.Members[i], sender, &isCut, func([]byte) bool { return false })
	}
	d.start()
	isCut.Store(true)
	d.allFind("link-down", "links of m3 are")
	isCut.Store(false)
}

func doctorSlowLinks(d *doctorCase) {
	d.prepare(2, "--election-timeout=4000")
	var isSlow atomic.Bool
	isSlow.Store(true)
	for _, m := range d.Members {
		d.disturb(m, nil, &isSlow, func(piece []byte) bool {
			if piece != nil {
				time.Sleep(450 * time.Millisecond)
			}
			return true
		})
	}
	d.Start(d.Members...)
	d.allFind("link-slow", "between m1 and m2")
	isSlow.Store(false)
	if d.kind == harness.Real {
		d.Members[1].Kill()
		d.Start(d.Members[1])
	}
}

func doctorLag(d *doctorCase) {
	d.prepare(3)
	d.attachDisk(d.Members[2])
	// Bytes per second. A stream is closed if a write blocks for too long: on Quorate at a lower rate, on etcd with more data.
	rate := map[harness.Kind]int{harness.Real: 10_000, harness.Ours: 50_000}[d.kind]
	var isNarrow atomic.Bool
	d.disturb(d.Members[0], d.Members[2], &isNarrow, func(piece []byte) bool {
		time.Sleep(time.Duration(len(piece)) * time.Second / time.Duration(rate))
		return true
	})
	d.start()
	d.awaitHealth()
	isNarrow.Store(true)
	client := d.ClientOf(d.Members[0])
	for range 200 {
		fixture.MustPut(d.t, client, "key", strings.Repeat("x", rate*2/5))
	}
	d.allFind("lag", "m3 does not keep up")
	isNarrow.Store(false)
}

// doctorClock shifts the Date header of one member, because a process cannot have a wall clock of its own.
func doctorClock(d *doctorCase) {
	d.prepare(3)
	var isWrong atomic.Bool
	dates := regexp.MustCompile(`\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT`)
	shift := func(piece []byte) bool {
		header := dates.Find(piece[:min(len(piece), 1000)])
		if date, err := http.ParseTime(string(header)); err == nil && isWrong.Load() {
			copy(header, date.Add(5*time.Second).Format(http.TimeFormat))
		}
		return true
	}
	m := d.Members[2]
	d.disturb(m, nil, &isWrong, shift)
	m.Flags = append(m.Flags, "--advertise-client-urls="+d.relay(m.ClientURL(), func(_ string, piece []byte) bool { return shift(piece) }))
	d.start()
	isWrong.Store(true)
	d.allFind("clock", "time on m3 differs")
	isWrong.Store(false)
}

func doctorLeaderChanges(d *doctorCase) {
	d.prepare(3)
	d.start()
	for i := range 6 {
		d.MoveLeader(d.Members[i%3])
	}
	d.allFind("leader-changes", "--election-timeout")
	for _, m := range d.Members {
		harness.MustStop(d.t, m)
		m.Flags = append(m.Flags, "--election-timeout=3000")
		d.Start(m)
	}
}

func doctorVersions(d *doctorCase) {
	d.prepare(3)
	old := d.Members[2]
	old.Kind, old.Flags = harness.Real36, slices.DeleteFunc(slices.Clone(old.Flags), func(flag string) bool {
		return flag == "--enable-console" || strings.HasPrefix(flag, "--auto-disarm")
	})
	d.start()
	d.allFind("versions", "m3 runs etcd 3.6")
	harness.MustStop(d.t, old)
	old.Kind = d.kind
	d.Start(old)
}
