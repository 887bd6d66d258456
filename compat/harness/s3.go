package harness

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	// The key and the secret have the form that Garage demands.
	s3Key    = "GK0123456789abcdef01234567"
	s3Secret = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
	s3Region = "us-east-1"

	// MinIO refuses to serve on this port, although its console is off.
	minioConsolePort = 13333

	// BackupPrefix is the directory of a bucket that S3Proxy.URL points to.
	BackupPrefix = "prod/"
)

// s3 is the server that all tests share. It runs while a test has a bucket.
var s3 struct {
	sync.Mutex
	server         *s3Server
	users, buckets int
}

// s3Server is a running MinIO or Garage, with its objects and its log in dir.
type s3Server struct {
	address, dir string
	cmd          *exec.Cmd
}

// useS3Credentials replaces the AWS variables of this process, and so of every program that it starts. No test can
// then use a developer's account, or ask a cloud's metadata service for credentials.
var useS3Credentials = sync.OnceFunc(func() {
	for _, line := range os.Environ() {
		if name, _, _ := strings.Cut(line, "="); strings.HasPrefix(name, "AWS_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_ACCESS_KEY_ID", s3Key)
	os.Setenv("AWS_SECRET_ACCESS_KEY", s3Secret)
	os.Setenv("AWS_REGION", s3Region)
})

// Bucket is a test's own bucket on a real S3 server. Its methods bypass the proxies, and take names relative to
// BackupPrefix.
type Bucket struct {
	t             testing.TB
	address, name string
}

// Object is one entry of a bucket's listing.
type Object struct {
	Key, ETag, LastModified string
	Size                    int64
}

// NewBucket creates an empty bucket, and starts the server if necessary.
func NewBucket(t testing.TB) *Bucket {
	t.Helper()
	s3.Lock()
	defer s3.Unlock()
	if s3.users == 0 {
		s3.server = mustStartS3(t, "")
	}
	s3.users++
	s3.buckets++
	t.Cleanup(releaseS3)
	return s3.server.newBucket(t, fmt.Sprintf("bucket%d", s3.buckets))
}

// NewRemoteBucket creates a bucket on a server that stands for another machine. That server runs only while a core is
// idle, and keeps its objects in memory, so that it takes neither CPU time nor disk time from a member.
func NewRemoteBucket(t testing.TB) *Bucket {
	t.Helper()
	server := mustStartS3(t, "/dev/shm", "chrt", "--idle", "0")
	t.Cleanup(server.stop)
	return server.newBucket(t, "remote")
}

// URL returns the location of the bucket, without a proxy.
func (b *Bucket) URL() string { return b.urlAt("http://" + b.address) }

func (b *Bucket) urlAt(endpoint string) string {
	return fmt.Sprintf("s3://%s/%s?endpoint=%s", b.name, strings.TrimSuffix(BackupPrefix, "/"), endpoint)
}

func (s *s3Server) newBucket(t testing.TB, name string) *Bucket {
	t.Helper()
	b := &Bucket{t: t, address: s.address, name: name}
	for deadline := time.Now().Add(StartTimeout); ; time.Sleep(50 * time.Millisecond) {
		_, err := b.request(http.MethodPut, "", nil, nil)
		if err == nil || strings.Contains(err.Error(), "BucketAlreadyOwnedByYou") {
			return b
		}
		if time.Now().After(deadline) {
			log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
			t.Fatalf("cannot create a bucket: %v\n%s", err, log)
		}
	}
}

// mustStartS3 starts a server with a new directory in parent. The command line begins with wrapper. The server is MinIO,
// unless COMPAT_S3 is "garage".
func mustStartS3(t testing.TB, parent string, wrapper ...string) *s3Server {
	t.Helper()
	useS3Credentials()
	name := cmp.Or(os.Getenv("COMPAT_S3"), "minio")
	Need(t, name)
	// The wrapper gets no PATH, so it needs the full name.
	program, err := exec.LookPath(name)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp(parent, name)
	if err != nil {
		t.Fatal(err)
	}
	port := FreePort()
	if port == minioConsolePort {
		port = FreePort()
	}
	s := &s3Server{address: fmt.Sprintf("127.0.0.1:%d", port), dir: dir}
	if name == "garage" {
		err = s.startGarage(wrapper, program)
	} else {
		err = s.start(append(wrapper, program, "server", "--quiet", "--address", s.address,
			"--certs-dir", filepath.Join(dir, "certs"), filepath.Join(dir, "data")),
			"MINIO_ROOT_USER="+s3Key, "MINIO_ROOT_PASSWORD="+s3Secret, "MINIO_UPDATE=off", "MINIO_BROWSER=off")
	}
	if err != nil {
		os.RemoveAll(dir)
		t.Fatal(err)
	}
	return s
}

func (s *s3Server) start(words []string, variables ...string) error {
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	s.cmd = exec.Command(words[0], words[1:]...)
	s.cmd.Env = append(variables, "HOME="+s.dir)
	s.cmd.Stdout, s.cmd.Stderr = log, log
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return s.cmd.Start()
}

func (s *s3Server) stop() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	os.RemoveAll(s.dir)
}

func releaseS3() {
	s3.Lock()
	defer s3.Unlock()
	if s3.users--; s3.users == 0 {
		s3.server.stop()
	}
}

// List returns the objects whose names contain part, sorted by name.
func (b *Bucket) List(part string) []Object {
	b.t.Helper()
	var objects []Object
	for query := (url.Values{"list-type": {"2"}, "prefix": {BackupPrefix}}); ; {
		var page struct {
			Contents              []Object
			NextContinuationToken string
		}
		if err := xml.Unmarshal(b.must(http.MethodGet, "", query, nil), &page); err != nil {
			b.t.Fatal(err)
		}
		for _, object := range page.Contents {
			if object.Key = strings.TrimPrefix(object.Key, BackupPrefix); strings.Contains(object.Key, part) {
				objects = append(objects, object)
			}
		}
		if page.NextContinuationToken == "" {
			return objects
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

// Get returns the content of an object.
func (b *Bucket) Get(name string) []byte {
	b.t.Helper()
	return b.must(http.MethodGet, "/"+BackupPrefix+name, nil, nil)
}

// Put creates or replaces an object.
func (b *Bucket) Put(name string, content []byte) {
	b.t.Helper()
	b.must(http.MethodPut, "/"+BackupPrefix+name, nil, content)
}

// Delete removes an object.
func (b *Bucket) Delete(name string) {
	b.t.Helper()
	b.must(http.MethodDelete, "/"+BackupPrefix+name, nil, nil)
}

// Download copies all objects into a new directory, and returns its URL.
func (b *Bucket) Download() string {
	b.t.Helper()
	dir := b.t.TempDir()
	for _, object := range b.List("") {
		path := filepath.Join(dir, object.Key)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			b.t.Fatal(err)
		}
		if err := os.WriteFile(path, b.Get(object.Key), 0o600); err != nil {
			b.t.Fatal(err)
		}
	}
	return "file://" + dir
}

func (b *Bucket) must(method, path string, query url.Values, body []byte) []byte {
	b.t.Helper()
	content, err := b.request(method, path, query, body)
	if err != nil {
		b.t.Fatal(err)
	}
	return content
}

func (b *Bucket) request(method, path string, query url.Values, body []byte) ([]byte, error) {
	target := url.URL{Scheme: "http", Host: b.address, Path: "/" + b.name + path, RawQuery: query.Encode()}
	request, err := http.NewRequest(method, target.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	signS3(request, body)
	response, err := (&http.Client{Timeout: ReadMax}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %s", method, target.Path, response.Status, content)
	}
	return content, err
}

// signS3 adds a signature of AWS's version 4.
func signS3(request *http.Request, body []byte) {
	now, payload := time.Now().UTC().Format("20060102T150405Z"), fmt.Sprintf("%x", sha256.Sum256(body))
	const signed = "host;x-amz-content-sha256;x-amz-date"
	canonical := fmt.Sprintf("%s\n%s\n%s\nhost:%s\nx-amz-content-sha256:%s\nx-amz-date:%s\n\n%s\n%s", request.Method,
		request.URL.EscapedPath(), request.URL.RawQuery, request.URL.Host, payload, now, signed, payload)
	scope := now[:8] + "/" + s3Region + "/s3/aws4_request"
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256([]byte(canonical)))
	signature := []byte("AWS4" + s3Secret)
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(part))
		signature = mac.Sum(nil)
	}
	request.Header.Set("X-Amz-Date", now)
	request.Header.Set("X-Amz-Content-Sha256", payload)
	request.Header.Set("Authorization",
		fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", s3Key, scope, signed, signature))
}
