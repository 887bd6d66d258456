// Command v2users runs real v2 API clients against Quorate: python-etcd, and Patroni with its `etcd:` section, which
// manages two PostgreSQL servers through a failover.
//
// The command needs Python with pip and PostgreSQL's programs, which the ordinary tests do not require.
package main

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"quorate/compat/harness"
)

//go:embed keys.py
var keys string

//go:embed patroni.yml
var configuration string

// python is the system's interpreter, which the postgres user can also run.
const python = "/usr/bin/python3"

const patience = 90 * time.Second

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	dir, err := os.MkdirTemp("", "v2users-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o755); err != nil {
		return err
	}
	packages := filepath.Join(dir, "packages")
	install := exec.Command("python3", "-m", "pip", "install", "--quiet", "--target", packages,
		"python-etcd", "patroni[etcd]", "psycopg2-binary")
	if out, err := install.CombinedOutput(); err != nil {
		return fmt.Errorf("pip: %w\n%s", err, out)
	}
	member := harness.NewMember(harness.Ours, dir, "--enable-v2")
	if err := member.Start(); err != nil {
		return err
	}
	defer member.Kill()
	script := filepath.Join(dir, "keys.py")
	if err := os.WriteFile(script, []byte(keys), 0o644); err != nil {
		return err
	}
	client := exec.Command(python, script, member.Endpoint())
	client.Env = append(os.Environ(), "PYTHONPATH="+packages)
	if out, err := client.CombinedOutput(); err != nil {
		return fmt.Errorf("python-etcd: %w\n%s", err, out)
	}
	fmt.Println("evidence: python-etcd: keys, compare-and-swap, queue, watch, time to live, lock")
	return failover(dir, packages, member)
}

// server is one PostgreSQL server and the Patroni process that manages it.
type server struct {
	name, dir, log string
	rest           int
	cmd            *exec.Cmd
}

func failover(dir, packages string, member *harness.Member) error {
	bins, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil || len(bins) == 0 {
		return fmt.Errorf("PostgreSQL is not installed (%v)", err)
	}
	var servers []*server
	for _, name := range []string{"one", "two"} {
		s := &server{name: name, dir: filepath.Join(dir, name), rest: harness.FreePort()}
		if err := s.start(packages, bins[len(bins)-1], member.Endpoint()); err != nil {
			return err
		}
		defer s.stop()
		servers = append(servers, s)
		want := "primary"
		if len(servers) == 2 {
			want = "replica"
		}
		if err := s.wait(want); err != nil {
			return err
		}
	}
	// Kill Patroni and its PostgreSQL server without warning.
	servers[0].stop()
	begun := time.Now()
	if err := servers[1].wait("primary"); err != nil {
		return err
	}
	fmt.Printf("evidence: Patroni: the replica leads %d s after the primary was killed (its ttl: 20 s)\n",
		int(time.Since(begun).Seconds()))
	return nil
}

func (s *server) start(packages, bin, endpoint string) error {
	if err := os.Mkdir(s.dir, 0o700); err != nil {
		return err
	}
	text := strings.NewReplacer("NAME", s.name, "REST", strconv.Itoa(s.rest), "ENDPOINT", endpoint, "BIN", bin,
		"DIR", s.dir, "PORT", strconv.Itoa(harness.FreePort())).Replace(configuration)
	file := filepath.Join(s.dir, "patroni.yml")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		return err
	}
	s.log = s.dir + ".log"
	output, err := os.Create(s.log)
	if err != nil {
		return err
	}
	defer output.Close()
	s.cmd = exec.Command(python, "-m", "patroni", file)
	s.cmd.Dir, s.cmd.Env = s.dir, append(os.Environ(), "PYTHONPATH="+packages, "HOME="+s.dir)
	s.cmd.Stdout, s.cmd.Stderr = output, output
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Getuid() == 0 {
		// PostgreSQL refuses to run as root.
		postgres, err := user.Lookup("postgres")
		if err != nil {
			return err
		}
		uid, _ := strconv.Atoi(postgres.Uid)
		gid, _ := strconv.Atoi(postgres.Gid)
		for _, path := range []string{s.dir, file} {
			if err := os.Chown(path, uid, gid); err != nil {
				return err
			}
		}
		s.cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	return s.cmd.Start()
}

// stop kills Patroni and PostgreSQL. The process ID of PostgreSQL is read from its data directory.
func (s *server) stop() {
	_ = s.cmd.Process.Kill()
	_, _ = s.cmd.Process.Wait()
	text, err := os.ReadFile(filepath.Join(s.dir, "data", "postmaster.pid"))
	if err != nil {
		return
	}
	if pid, err := strconv.Atoi(strings.SplitN(string(text), "\n", 2)[0]); err == nil && pid > 1 {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// wait waits until the server has the given role.
func (s *server) wait(role string) error {
	var last string
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		response, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/patroni", s.rest))
		if err != nil {
			continue
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		var told struct{ State, Role string }
		last = string(body)
		if json.Unmarshal(body, &told) == nil && told.State == "running" && told.Role == role {
			return nil
		}
	}
	out, _ := os.ReadFile(s.log)
	return fmt.Errorf("server %s did not reach the role %s: %s\n%s", s.name, role, last, out[max(0, len(out)-3000):])
}
