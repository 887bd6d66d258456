package auth

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestCertificatesAsUsers uses client certificates whose common name is a user name. Such clients need no token, a
// token takes precedence, and the gateway's own certificate identifies no user (CVE-2018-16886).
func TestCertificatesAsUsers(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	for _, name := range []string{"ann", "root", "nobody", ""} {
		s.Issue("cn-"+name, nil, func(c *x509.Certificate) { c.Subject.CommonName = name })
	}
	said := fixture.Both(func(kind harness.Kind) string {
		secure := harness.FreePort()
		m := harness.Prepare(t, kind, append(fixture.CheapBcrypt, "--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
			"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth")...)
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", secure))
		harness.MustStart(t, m)
		c := apicase.NewCaller(t, m)
		c.Guarded("role grant r rw a", "user cert cn-only", "user passwd ann")
		var lines []string
		for _, name := range []string{"ann", "root", "nobody", ""} {
			config := s.Config("cn-" + name)
			conn, err := grpc.NewClient("passthrough:///"+fixture.LocalAddress(secure), grpc.WithTransportCredentials(credentials.NewTLS(config)))
			s.Must(err)
			defer conn.Close()
			kv, maint, cluster := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn), pb.NewClusterClient(conn)
			_, put := kv.Put(c.Ctx, &pb.PutRequest{Key: []byte("a")})
			_, other := kv.Range(c.Ctx, &pb.RangeRequest{Key: []byte("z")})
			_, hash := maint.Hash(c.Ctx, &pb.HashRequest{})
			_, members := cluster.MemberList(c.Ctx, &pb.MemberListRequest{})
			_, token := kv.Put(fixture.WithToken(c.Ctx, "x.1"), &pb.PutRequest{Key: []byte("a")})
			foreign := metadata.AppendToOutgoingContext(c.Ctx, "grpcgateway-accept", "*/*")
			_, gateway := kv.Put(foreign, &pb.PutRequest{Key: []byte("a")})
			// `etcdctl endpoint health` lists the alarms.
			_, alarms := maint.Alarm(c.Ctx, &pb.AlarmRequest{})
			for _, err := range []error{put, other, hash, members, alarms, token, gateway} {
				lines = append(lines, fmt.Sprintf("%q: %s", name, harness.Error(err)))
			}
			// etcd's JSON gateway cannot identify its client by certificate, but Quorate's can.
			client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: config}}
			p, err := client.Post(fixture.LocalURL("https", secure)+"/v3/kv/put", "application/json", strings.NewReader(`{"key":"YQ=="}`))
			s.Must(err)
			body, _ := io.ReadAll(p.Body)
			p.Body.Close()
			want := "will be ignored"
			if name == "" {
				want = "user name is empty"
			}
			if kind == harness.Ours && name != "" {
				want = map[string]string{"ann": "header", "root": "header"}[name]
				if want == "" {
					want = "permission denied"
				}
			}
			// etcd's gateway dials either of its own ports, and presents the server's certificate at one of them.
			isOther := kind == harness.Real && name == "" && strings.Contains(string(body), "permission denied")
			if !strings.Contains(string(body), want) && !isOther {
				t.Errorf("unexpected response from the gateway of %s for the common name %q: %s", kind, name, body)
			}
		}
		return expect.JoinLines(lines)
	})
	if said[0] != said[1] || !strings.Contains(said[0], `"ann": ok`) {
		t.Error(expect.SideBySide(said[0], said[1]))
	}
}

// TestHTTPPortRejectsRevokedCertificates checks that a separate HTTP port rejects revoked certificates, as the gRPC
// port does (GHSA-3wh4-j44w-pg92).
func TestHTTPPortRejectsRevokedCertificates(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Issue("revoked", nil, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(testcert.RevokedSerial) })
	plain := harness.FreePort()
	m := harness.Prepare(t, harness.Ours, "--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
		"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth", "--client-crl-file="+s.Path("crl.der"),
		"--listen-client-http-urls="+fixture.LocalURL("https", plain))
	harness.MustStart(t, m)
	for name, want := range map[string]bool{"good": true, "revoked": false} {
		client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: s.Config(name)}}
		p, err := client.Post(fixture.LocalURL("https", plain)+"/v3/kv/range", "application/json", bytes.NewReader([]byte(`{"key":"YQ=="}`)))
		if (err == nil && p.StatusCode == http.StatusOK) != want {
			t.Errorf("with a certificate that is %s: %v, %v", name, p, err)
		}
	}
}
