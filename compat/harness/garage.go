package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const garageConfig = `metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:%[2]d"
rpc_public_addr = "127.0.0.1:%[2]d"
rpc_secret = %[3]q

[s3_api]
s3_region = %[4]q
api_bind_addr = %[5]q
`

// startGarage starts a Garage cluster of one node, in which the tests' key may create buckets.
func (s *s3Server) startGarage(wrapper []string, program string) error {
	config := filepath.Join(s.dir, "garage.toml")
	text := fmt.Sprintf(garageConfig, s.dir, FreePort(), s3Secret, s3Region, s.address)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return err
	}
	if err := s.start(append(wrapper, program, "-c", config, "server")); err != nil {
		return err
	}
	var out []byte
	var err error
	run := func(words ...string) bool {
		cmd := exec.Command(program, append([]string{"-c", config}, words...)...)
		cmd.Env = []string{"RUST_LOG=error"}
		out, err = cmd.CombinedOutput()
		return err == nil
	}
	for deadline := time.Now().Add(StartTimeout); !run("status") && time.Now().Before(deadline); {
		time.Sleep(50 * time.Millisecond)
	}
	if err == nil && run("node", "id", "--quiet") {
		node, _, _ := strings.Cut(string(out), "@")
		if run("layout", "assign", "--zone=a", "--capacity=100G", node) && run("layout", "apply", "--version=1") &&
			run("key", "import", "--yes", s3Key, s3Secret) && run("key", "allow", "--create-bucket", s3Key) {
			return nil
		}
	}
	s.stop()
	return fmt.Errorf("cannot set up Garage: %w: %s", err, out)
}
