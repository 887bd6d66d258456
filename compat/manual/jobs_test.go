package manual

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

// terminalAt opens a terminal whose commands reach a new member.
func terminalAt(t *testing.T, flags ...string) (*terminal, *harness.Member) {
	m, shell := harness.Launch(t, harness.Ours, flags...), openTerminal(t)
	shell.run("export ETCDCTL_ENDPOINTS=" + m.Endpoint())
	return shell, m
}

// TestCronJobRunsOnceInEachPeriod lets three hosts start a short job, in turn and at once. The clocks differ by seconds,
// and once by an hour.
func TestCronJobRunsOnceInEachPeriod(t *testing.T) {
	harness.Parallel(t)
	const name = "jobs/locks.md"
	shell, _ := terminalAt(t)
	script := fixture.WriteFile(t, t.TempDir()+"/hourly", page.Code(t, name, "hour=", "$(date +%s)", "$NOW", "/opt/report.sh", "echo ran"))
	line := page.Code(t, name, "0 * * * *", "0 * * * * ", "", "/opt/hourly.sh", "sh "+script)
	shell.run("host() { NOW=$((3600 * $1 + $2)) " + strings.TrimSpace(line) + "; }")
	for _, hosts := range []string{
		"host 500000 -3; host 500000 0; host 500000 4",
		"host 500001 4 & a=$!; host 500001 0 & b=$!; host 500001 -3; wait $a; wait $b",
		"host 500002 0; host 500001 0; host 500002 4",
		"export ETCDCTL_WRITE_OUT=json; host 500003 0; host 500003 4",
	} {
		if output := shell.run(hosts); output != "ran\n@done\n" {
			t.Errorf("%s prints\n%s", hosts, output)
		}
	}
	// A damaged record must not end the job's runs silently.
	shell.run("quorate ctl put /cron/report soon\nif host 500004 0\nthen exit 1; fi")
	shell.close()
}

// TestSubscriberGetsEachMessage starts the subscriber late, which the page's flag for resuming allows.
func TestSubscriberGetsEachMessage(t *testing.T) {
	harness.Parallel(t)
	shell, _ := terminalAt(t)
	subscribe, publish, _ := strings.Cut(page.Code(t, "jobs/configuration.md", "/topics/"), "\n")
	subscribe, _, _ = strings.Cut(subscribe, "#")
	shell.run(publish + publish)
	fmt.Fprintln(shell.input, subscribe+"--rev 1 &")
	shell.await(strings.Repeat("PUT\n/topics/news\nhello\n", 2))
	shell.run("kill $!")
	shell.close()
}

// TestLockAndQueueOfV2 runs the page's commands, and requires that the lock keeps a second host out.
func TestLockAndQueueOfV2(t *testing.T) {
	harness.Need(t, "curl", "jq")
	harness.Parallel(t)
	const name = "reference/v2-api.md"
	shell, m := terminalAt(t, "--enable-v2")
	lock := strings.Split(page.Code(t, name, "prevExist"), "\n")[1:4]
	shell.run("keys=" + m.ClientURL() + "/v2/keys\n" + lock[0] + "\n" + lock[1])
	other := strings.NewReplacer("host-a", "host-b")
	for _, command := range lock {
		shell.run("if " + other.Replace(command) + "\nthen exit 1; fi")
	}
	shell.run(lock[2] + "\n" + other.Replace(lock[0]))

	shell.run("curl -fsS $keys/jobs -d value=older")
	for _, value := range []string{"older", "hello"} {
		if output := shell.run(page.Code(t, name, "sorted=true")); !strings.HasSuffix(output, "\n"+value+"\n@done\n") {
			t.Errorf("expected %s, but got\n%s", value, output)
		}
	}
	shell.close()
}
