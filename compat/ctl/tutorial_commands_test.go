package ctl

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// articles lists, by topic, the commands that tutorials for etcd 2.x to 3.5 teach, with their expected output. HOST
// stands for a member's address. The names of etcd's programs are links to Quorate.
var articles = []struct {
	about string
	lines [][2]string // the command, and a pattern of its output
}{
	{"bootstrapping and the keys of 2.x", [][2]string{
		{`curl -s http://HOST/version`, `"etcdserver":"3\.`},
		{`curl -s http://HOST/v2/keys/message -X PUT -d value="Hello world"`, `"action":"set".*"value":"Hello world"`},
		{`curl -s http://HOST/v2/keys/foo -X PUT -d value=bar -d ttl=5`, `"expiration":.*"ttl":5`},
		{`curl -s http://HOST/v2/keys/foo?prevExist=false -X PUT -d value=three`, `"errorCode":105,"message":"Key already exists"`},
		{`curl -s http://HOST/v2/keys/foo?prevValue=bar -X PUT -d value=two -d ttl=60`, `"action":"compareAndSwap"`},
		{`curl -s http://HOST/v2/keys/queue -X POST -d value=Job1`, `"key":"/queue/0{10}`},
		{`curl -s 'http://HOST/v2/keys/queue?recursive=true&sorted=true'`, `"value":"Job1"`},
		{`curl -s http://HOST/v2/keys/dir -X PUT -d dir=true`, `"dir":true`},
		{`curl -s 'http://HOST/v2/keys/dir?recursive=true' -X DELETE`, `"action":"delete"`},
		{`curl -s http://HOST/v2/keys/_message -X PUT -d value=hidden; curl -s http://HOST/v2/keys/ | grep -c _message`, `0\s*$`},
		{`(sleep 1; curl -s http://HOST/v2/keys/w -X PUT -d value=new >/dev/null) & curl -s 'http://HOST/v2/keys/w?wait=true'`, `"value":"new"`},
		{`curl -s http://HOST/v2/keys/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83/_config/size -X PUT -d value=3`, `"value":"3"`},
		{`curl -s http://HOST/v2/stats/leader`, `"followers":\{\}`},
		{`curl -s http://HOST/v2/members`, `"name":"m1"`},
		{`ETCDCTL_API=2 etcdctl --version`, `API version: 2`},
		{`ETCDCTL_API=2 etcdctl set /fleet/bar "Hello world"`, `^Hello world\n$`},
		{`ETCDCTL_API=2 etcdctl get /fleet/bar`, `^Hello world\n$`},
		{`ETCDCTL_API=2 etcdctl mk /fleet/new one; ETCDCTL_API=2 etcdctl ls --recursive /fleet`, `/fleet/bar\n/fleet/new`},
		{`ETCDCTL_API=2 etcdctl cluster-health`, `cluster is healthy`},
		{`ETCDCTL_API=2 etcdctl member list`, `name=m1 .*isLeader=true`},
	}},
	{"a first look at 3.x", [][2]string{
		{`etcdctl version`, `API version: 3\.`},
		{`etcdctl put foo bar; etcdctl put foo1 bar1; etcdctl put foo2 bar2; etcdctl put foo3 bar3`, `^(OK\n){4}$`},
		{`etcdctl get foo`, `^foo\nbar\n$`},
		{`etcdctl get foo --hex`, `\\x66\\x6f\\x6f\n\\x62\\x61\\x72`},
		{`etcdctl get foo --print-value-only`, `^bar\n$`},
		{`etcdctl get foo foo3`, `^foo\nbar\nfoo1\nbar1\nfoo2\nbar2\n$`},
		{`etcdctl get --prefix --limit=2 foo`, `^foo\nbar\nfoo1\nbar1\n$`},
		{`etcdctl put foo bar_new; etcdctl get --rev=2 foo`, `^OK\nfoo\nbar\n$`},
		{`etcdctl get --from-key foo2`, `foo2\nbar2\nfoo3\nbar3`},
		{`timeout 5 sh -c 'etcdctl watch --rev=2 foo | head -4'`, `^PUT\nfoo\nbar\nPUT\n$`},
		{`etcdctl compact 5`, `^compacted revision 5\n$`},
		{`etcdctl get --rev=4 foo`, `Error: etcdserver: mvcc: required revision has been compacted`},
		{`etcdctl del foo`, `^1\n$`},
		{`etcdctl put a 123; etcdctl del --prev-kv a`, `^OK\n1\na\n123\n$`},
		{`etcdctl del foo foo9`, `\n3\n$`},
		{`etcdctl lease grant 10`, `^lease [0-9a-f]{16} granted with TTL\(10s\)\n$`},
		{`id=$(etcdctl lease grant 300 | cut -d' ' -f2); etcdctl put --lease=$id k v; etcdctl lease keep-alive --once $id; etcdctl lease timetolive --keys $id; etcdctl lease revoke $id; etcdctl get k`,
			`^OK\nlease \w+ keepalived with TTL\(300\)\nlease \w+ granted with TTL\(300s\), remaining\(\d+s\), attached keys\(\[k\]\)\nlease \w+ revoked\n$`},
		{`etcdctl member list -w table`, `PEER ADDRS`},
		{`etcdctl endpoint status -w table`, `IS LEADER`},
		{`etcdctl endpoint health`, `is healthy: successfully committed proposal`},
		{`etcdctl snapshot save snapshot.db`, `Snapshot saved at snapshot\.db`},
		{`etcdctl snapshot status snapshot.db -w table`, `TOTAL KEYS`},
		{`etcdctl snapshot restore snapshot.db --data-dir restored && etcdctl snapshot restore snapshot.db --data-dir restored`,
			`data-dir "restored" not empty or could not be read`},
	}},
	{"what it is used for", [][2]string{
		{`etcdctl lock mutex1 echo held`, `held`},
		{`timeout 5 sh -c 'etcdctl elect leader1 me | head -2'`, `^leader1/[0-9a-f]+\nme\n$`},
		{`etcdctl txn <<'END'
value("x") = "1"

put x 2

put x 1

END
etcdctl get x`, `FAILURE\n\nOK\nx\n1\n$`},
		{`etcdctl user add root:secret && etcdctl role add readers && etcdctl role grant-permission readers --prefix=true read /registry/`, `Role readers updated`},
	}},
	{"an introduction with metrics", [][2]string{
		{`curl -s http://HOST/metrics | grep '^etcd_disk_wal_fsync_duration_seconds_count\|^etcd_mvcc_db_total_size_in_bytes '`, `(etcd_\w+ \S+\n){2}`},
		{`curl -s http://HOST/health`, `"health":"true"`},
		{`etcdctl put /registry/pods/default/a x; etcdctl get /registry/pods --prefix --keys-only`, `/registry/pods/default/a`},
	}},
	{"three members with TLS and systemd", [][2]string{
		{`printf 'name: yd-ops-etcd-node1\ndata-dir: node1\ndebug: false\nlog-package-levels: INFO\nlog-output: default\nlisten-peer-urls: http://127.0.0.1:0\nlisten-client-urls: http://127.0.0.1:0\ninitial-cluster: etcd-node1=http://127.0.0.1:2380\n' > etcd.yml; etcd --config-file etcd.yml`,
			`couldn't find local name .*yd-ops-etcd-node1.* in the initial cluster configuration`},
		{`etcdctl defrag`, `Finished defragmenting etcd member`},
		{`etcdctl alarm list; etcdctl move-leader 1 2>&1`, `Error`},
	}},
}

// TestTutorialCommandsWork runs the commands of each tutorial in order.
func TestTutorialCommandsWork(t *testing.T) {
	harness.Need(t, "curl")
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	dir := t.TempDir()
	for _, name := range []string{"etcd", "etcdctl", "etcdutl"} {
		if err := os.Symlink(fixture.OwnTools(t).Ours, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, article := range articles {
		for _, line := range article.lines {
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			cmd := exec.CommandContext(ctx, "sh", "-c", strings.ReplaceAll(line[0], "HOST", m.Endpoint()))
			cmd.Dir = dir
			cmd.Env = append(harness.CleanEnv(), "PATH="+dir+":"+os.Getenv("PATH"), "ETCDCTL_ENDPOINTS="+m.ClientURL())
			out, _ := cmd.CombinedOutput() // some commands are expected to fail
			cancel()
			if !regexp.MustCompile(line[1]).Match(out) {
				t.Errorf("%s: %s\nwants %s, prints\n%s", article.about, line[0], line[1], out)
			}
		}
	}
}
