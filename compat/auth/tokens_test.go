package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// writeSigningKeys writes the keys for a JWT signing method, and returns the value for --auth-token and the paths of
// the keys. The methods use different common file formats. An HS method has a shared secret and no public key.
func writeSigningKeys(t *testing.T, method string) (options string, public, private string) {
	t.Helper()
	dir := t.TempDir()
	public, private = filepath.Join(dir, "public"), filepath.Join(dir, "private")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(path, label string, der []byte) {
		must(os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}), 0o600))
	}
	var key crypto.Signer
	var err error
	switch method[:2] {
	case "HS":
		must(os.WriteFile(private, []byte("a shared secret\n"), 0o600))
		return "jwt,sign-method=" + method + ",priv-key=" + private, "", private
	case "RS", "PS":
		pair, err := rsa.GenerateKey(rand.Reader, 2048)
		must(err)
		write(private, "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(pair))
		key = pair
	case "ES":
		curve := map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()}[method]
		pair, err := ecdsa.GenerateKey(curve, rand.Reader)
		must(err)
		der, err := x509.MarshalECPrivateKey(pair)
		must(err)
		write(private, "EC PRIVATE KEY", der)
		key = pair
	default:
		_, pair, err := ed25519.GenerateKey(rand.Reader)
		must(err)
		der, err := x509.MarshalPKCS8PrivateKey(pair)
		must(err)
		write(private, "PRIVATE KEY", der)
		key = pair
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	must(err)
	write(public, "PUBLIC KEY", der)
	return "jwt,sign-method=" + method + ",pub-key=" + public + ",priv-key=" + private, public, private
}

// TestJWTsAreInterchangeableWithEtcd gives etcd and Quorate the same keys, for each signing method. Each product must
// accept the other's tokens, and both must reject forged and outdated tokens with the same error.
func TestJWTsAreInterchangeableWithEtcd(t *testing.T) {
	harness.Parallel(t)
	for _, method := range []string{"RS256", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS384"} {
		t.Run(method, func(t *testing.T) {
			harness.Parallel(t)
			options, public, _ := writeSigningKeys(t, method)
			c := harness.LaunchCluster(t, false, clusters.Mix("QE").Kinds(), "--bcrypt-cost=4", "--auth-token="+options)
			apicase.NewCaller(t, c.Members[0]).Guarded("role grant r rw a")
			tokens := map[string]string{"none": "x", "unsigned": forgedToken("none", "", nil)}
			if public != "" {
				key, err := os.ReadFile(public)
				if err != nil {
					t.Fatal(err)
				}
				tokens["by the public key as a secret"] = forgedToken("HS256", "ann", key)
			}
			for _, m := range c.Members {
				tokens["of "+m.Kind.String()] = apicase.NewCaller(t, m).Login("ann", "ann!")
			}
			look := func(when string) {
				for name, token := range tokens {
					var said [2]string
					for i, m := range c.Members {
						one := apicase.NewCaller(t, m)
						ctx := fixture.WithToken(one.Ctx, token)
						_, read := one.KV.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
						_, written := one.KV.Put(ctx, &pb.PutRequest{Key: []byte("a")})
						_, listed := one.Auth().UserList(ctx, &pb.AuthUserListRequest{})
						said[i] = strings.Join([]string{harness.Error(read), harness.Error(written), harness.Error(listed)}, "; ")
					}
					if said[0] != said[1] || strings.HasPrefix(said[0], "ok") != (strings.HasPrefix(name, "of ") && when == "at first") {
						t.Errorf("%s, a token %s: %s says %s, %s says %s", when, name, c.Members[0].Kind, said[0], c.Members[1].Kind, said[1])
					}
				}
			}
			look("at first")
			root := apicase.NewCaller(t, c.Members[1])
			root.As("root", func() { root.Prepare("user add new") })
			c.Members[0].Root, c.Members[1].Root = "root!", "root!"
			c.Members[0].Reconnect()
			c.Members[1].Reconnect()
			c.Settle()
			look("after a change of users")
		})
	}
}

// A login at a member with JWT puts an empty secret into the log. A member with simple tokens, which have the form
// SECRET.INDEX, must not make a token of that entry.
func TestTokenWithoutSecretIsRefused(t *testing.T) {
	harness.Parallel(t)
	options, _, _ := writeSigningKeys(t, "ES256")
	c := harness.NewCluster(t, false, clusters.Mix("QQE").Kinds(), fixture.CheapBcrypt...)
	for _, m := range c.Members[1:] {
		m.Flags = append([]string{"--auth-token=" + options}, fixture.CheapBcrypt...)
	}
	c.Start(c.Members...)
	simple := apicase.NewCaller(t, c.Members[0])
	simple.Guarded()
	var token string
	for _, m := range slices.Backward(c.Members) {
		expect.Eventually(t, "root logs in at "+m.Name, func() bool {
			token = apicase.NewCaller(t, m).Login("root", "root!")
			return token != ""
		})
	}
	// The last login was at the member with simple tokens, which has therefore applied all of them.
	status := expect.ResultOf(simple.Maint.Status(fixture.WithToken(simple.Ctx, token), &pb.StatusRequest{}))(t)
	for index := range status.RaftAppliedIndex + 1 {
		token := fmt.Sprintf(".%d", index)
		_, err := simple.KV.Range(fixture.WithToken(simple.Ctx, token), &pb.RangeRequest{Key: []byte("a")})
		if result := harness.Error(err); !strings.Contains(result, "invalid auth token") {
			t.Errorf("a read with the token %q: %s", token, result)
		}
	}
}

// TestTokensOfOtherIssuers gives both products tokens that another program has signed.
func TestTokensOfOtherIssuers(t *testing.T) {
	harness.Parallel(t)
	options, _, private := writeSigningKeys(t, "PS256")
	file, err := os.ReadFile(private)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(file)
	key, err := x509.ParsePKCS1PrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	// The revision in the token is the auth revision after the users are created below.
	part := func(text []byte) string { return base64.RawURLEncoding.EncodeToString(text) }
	sign := func(claim string, salt int) string {
		token := part([]byte(`{"alg":"PS256"}`)) + "." + part([]byte(`{"revision":8,"username":"ann",`+claim+`}`))
		digest := sha256.Sum256([]byte(token))
		signature, err := rsa.SignPSS(rand.Reader, key, crypto.SHA256, digest[:], &rsa.PSSOptions{SaltLength: salt})
		if err != nil {
			t.Fatal(err)
		}
		return token + "." + part(signature)
	}
	const usual, longest = rsa.PSSSaltLengthEqualsHash, rsa.PSSSaltLengthAuto
	signed, other := sign(`"a":1`, longest), sign(`"a":2`, longest)
	forged := signed[:strings.LastIndex(signed, ".")] + other[strings.LastIndex(other, "."):]
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		c := apicase.NewCaller(t, harness.Launch(t, kind, "--bcrypt-cost=4", "--auth-token="+options))
		c.Guarded("role grant r rw a")
		for i, test := range []struct {
			token   string
			isValid bool
		}{
			{signed, true}, {sign(`"a":1`, 1), true}, {forged, false},
			{sign(`"exp":0`, usual), true}, {sign(`"exp":null`, usual), false}, {sign(`"exp":-1`, usual), false},
			{sign(fmt.Sprintf(`"nbf":%d.999`, time.Now().Unix()), usual), true}, {sign(`"nbf":"1"`, usual), false},
			{sign(`"iat":99999999999,"aud":7`, usual), true}, {sign(`"a":"`+strings.Repeat("g", 50_000)+`"`, usual), true},
			{sign(`"\ud83d":"\ude00"`, usual), true}, {sign(`"a":1e999`, usual), false},
			{sign(`"a":`+strings.Repeat("[", 200)+strings.Repeat("]", 200), usual), true},
		} {
			if _, err := c.KV.Range(fixture.WithToken(c.Ctx, test.token), &pb.RangeRequest{Key: []byte("a")}); (err == nil) != test.isValid {
				t.Errorf("%s, token %d: %v", kind, i, err)
			}
		}
		// A negative revision wraps around to a future one.
		if _, err := c.KV.Put(fixture.WithToken(c.Ctx, sign(`"revision":-1`, usual)), &pb.PutRequest{Key: []byte("a")}); err != nil {
			t.Errorf("%s, a negative revision: %v", kind, err)
		}
	}
}

func TestShortSigningKey(t *testing.T) {
	harness.Parallel(t)
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	wrapped, _ := x509.MarshalPKCS8PrivateKey(key)
	public, _ := x509.MarshalPKIXPublicKey(key.Public())
	for _, block := range []*pem.Block{
		{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)},
		{Type: "PRIVATE KEY", Bytes: wrapped}, {Type: "PUBLIC KEY", Bytes: public},
	} {
		option := map[bool]string{true: "pub-key=", false: "priv-key="}[block.Type == "PUBLIC KEY"]
		path := fixture.WriteFile(t, filepath.Join(t.TempDir(), "key"), string(pem.EncodeToMemory(block)))
		m := harness.Prepare(t, harness.Ours, "--auth-token=jwt,sign-method=RS256,"+option+path)
		if err := m.Spawn(); err != nil {
			t.Fatal(err)
		}
		fixture.ExpectRefusal(t, m, path, "has 1024 bits, and at least 2048 are needed")
	}
}

// forgedToken forges a token that no member has issued, for the given user or for root.
func forgedToken(method, user string, secret []byte) string {
	if user == "" {
		user = "root"
	}
	return signedToken(method, `{"exp":99999999999,"revision":99,"username":"`+user+`"}`, secret)
}

// signedToken signs claims with HMAC-SHA256, whatever method its header names.
func signedToken(method, claims string, secret []byte) string {
	part := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	token := part(`{"alg":"`+method+`","typ":"JWT"}`) + "." + part(claims)
	signature := hmac.New(sha256.New, secret)
	signature.Write([]byte(token))
	if secret == nil {
		return token + "."
	}
	return token + "." + base64.RawURLEncoding.EncodeToString(signature.Sum(nil))
}

// TestJWTKeyRotationAndExpiry replaces the signing keys of a running member, and lets tokens expire.
func TestJWTKeyRotationAndExpiry(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("etcd reads its keys once")
	}
	options, _, private := writeSigningKeys(t, "HS256")
	m := harness.Launch(t, harness.Ours, "--bcrypt-cost=4", "--auth-token="+options+",ttl=2s")
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r rw a")
	read := func(token string) string {
		_, err := c.KV.Range(fixture.WithToken(c.Ctx, token), &pb.RangeRequest{Key: []byte("a")})
		return harness.Error(err)
	}
	const invalid = "Unauthenticated: etcdserver: invalid auth token"
	until := func(what, token, want string) {
		t.Helper()
		for deadline := time.Now().Add(30 * time.Second); read(token) != want; time.Sleep(50 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%s: %s", what, read(token))
			}
		}
	}
	token := c.Login("ann", "ann!")
	until("a new token", token, "ok")
	until("an old token", token, invalid)
	// The member must ignore an unusable key file, and load the valid key that follows.
	for _, key := range []string{"", "another secret"} {
		if err := os.WriteFile(private, []byte(key), 0o600); err != nil {
			t.Fatal(err)
		}
		word := map[bool]string{true: "keeping the previous keys", false: "again"}[key == ""]
		for deadline := time.Now().Add(30 * time.Second); !strings.Contains(m.Log(), word); time.Sleep(50 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("the member logged nothing about the changed signing key\n%s", m.LogTail(5))
			}
		}
		until("a token by the keys of now", c.Login("ann", "ann!"), "ok")
	}
}
