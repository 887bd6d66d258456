//go:build soak

package backup

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// createContainer uses Microsoft's client to create the container, and prints a shared access signature for it.
const createContainer = `
const { ContainerClient, ContainerSASPermissions } = require("@azure/storage-blob");
const client = new ContainerClient(process.argv[1], "backups");
const access = { permissions: ContainerSASPermissions.parse("rl"), expiresOn: new Date(Date.now() + 3600e3) };
client.create().then(() => client.generateSasUrl(access)).then((url) => console.log(url.split("?")[1]));`

// startAzurite starts Microsoft's emulator of Azure Storage on loopback. It returns the account's URL and a signature.
// COMPAT_AZURITE may name a directory in which the two npm packages are already installed.
func startAzurite(t *testing.T, key string) (endpoint, signature string) {
	t.Helper()
	dir := os.Getenv("COMPAT_AZURITE")
	command := func(program string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir, cmd.Stderr, cmd.Env = dir, os.Stderr, append(os.Environ(), "AZURITE_ACCOUNTS=account:"+key)
		return cmd
	}
	if dir == "" {
		dir = t.TempDir()
		install := command("npm", "install", "--prefix=.", "--ignore-scripts", "--no-audit", "azurite@3.35.0", "@azure/storage-blob@12.26.0")
		if err := install.Run(); err != nil {
			t.Fatal(err)
		}
	}
	port := fmt.Sprint(harness.FreePort())
	server := command("node", "node_modules/.bin/azurite-blob", "--blobHost", "127.0.0.1", "--blobPort", port,
		"--inMemoryPersistence", "--disableTelemetry", "--silent")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	awaitBackup(t, "Azurite listens", func() bool {
		connection, err := net.Dial("tcp", "127.0.0.1:"+port)
		return err == nil && connection.Close() == nil
	})
	endpoint = "http://127.0.0.1:" + port + "/account"
	out, err := command("node", "-e", createContainer, connectionString(endpoint, key)).Output()
	if err != nil {
		t.Fatal(err)
	}
	return endpoint, strings.TrimSpace(string(out))
}

func connectionString(endpoint, key string) string {
	return "DefaultEndpointsProtocol=http;AccountName=account;AccountKey=" + key + ";BlobEndpoint=" + endpoint
}

// A member uploads in blocks, resumes and prunes in Azurite, and each kind of credential reads the backup.
func TestAzuriteHoldsABackup(t *testing.T) {
	key := base64.StdEncoding.EncodeToString([]byte(rand.Text()))
	endpoint, signature := startAzurite(t, key)
	// If the credentials were ignored, the request for a managed identity would stay on loopback.
	t.Setenv("IDENTITY_ENDPOINT", endpoint)
	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", connectionString(endpoint, key))
	url, s := "az://backups/cluster?endpoint="+endpoint, &backupSite{t: t, tools: fixture.OwnTools(t)}
	m := harness.Launch(t, harness.Ours, "--backup-to="+url, "--backup-base-interval=3s", "--backup-retention=3s")
	client := fixture.Client(t, m)
	var large int64
	for i := range 10 {
		large = putRevision(t, client, fmt.Sprint("large/", i), strings.Repeat("x", 1<<20))
	}
	awaitRestorable(t, large, m)
	harness.MustStop(t, m)
	harness.MustStart(t, m)
	fixture.WaitForMessage(t, m, "backup: continuing the upload")
	awaitBackup(t, "only bases of several blocks are left", func() bool {
		awaitRestorable(t, putRevision(t, client, "k", "v"), m)
		if lines := backupFailures(m); len(lines) > 0 {
			t.Fatal(lines)
		}
		_, err := s.try("get", "k", "--backup-from", url, "--revision", fmt.Sprint(large))
		return strings.Contains(fmt.Sprint(err), "does not reach back")
	})
	harness.MustStop(t, m)
	s.run("verify", "--backup-from", url)

	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "BlobEndpoint="+endpoint+";SharedAccessSignature="+signature)
	s.holds("k", keyValues{"k": "v"}, "--backup-from", url)
	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "")
	t.Setenv("AZURE_STORAGE_ACCOUNT", "account")
	t.Setenv("AZURE_STORAGE_KEY", key)
	s.holds("k", keyValues{"k": "v"}, "--backup-from", url)
	s.refuses("does not exist", "list", "--backup-from", strings.Replace(url, "backups", "absent", 1))
	t.Setenv("AZURE_STORAGE_KEY", "d3Jvbmc=")
	s.refuses("credentials", "list", "--backup-from", url)
}
