package chains

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"net"
	"slices"
	"time"
)

// draft describes a certificate before it is signed.
type draft struct {
	x509.Certificate
	isVersion1, hasUniqueID bool
	isForged                bool // signed by another key than the issuer's
	isMissing               bool // neither presented nor trusted
	isTrusted               bool // in the CA file
	hasExpiredTwin          bool // an expired certificate with the same name and key comes first
}

// trait is one way in which a certificate differs from the usual one.
type trait struct {
	name  string
	apply func(*draft)
}

var usual = trait{"usual", func(*draft) {}}

// forms are the traits for which webpki cannot handle a leaf.
var forms = []trait{
	{"CA", func(d *draft) { d.IsCA = true }},
	{"CA with path length 300", func(d *draft) { d.IsCA, d.MaxPathLen = true, 300 }},
	{"version 1", func(d *draft) { d.isVersion1 = true }},
	{"unique ID", func(d *draft) { d.hasUniqueID = true }},
	{"valid since year 1", func(d *draft) { d.NotBefore = time.Time{} }},
	{"critical inhibitAnyPolicy", extension(true, 0, 2, 5, 29, 54)},
	{"critical policy", extension(true, [][]asn1.ObjectIdentifier{{{1, 2, 3}}}, 2, 5, 29, 32)},
}

var traits = []trait{
	usual,
	{"expired", func(d *draft) { d.NotAfter = time.Now().Add(-time.Hour) }},
	{"not yet valid", func(d *draft) { d.NotBefore = time.Now().Add(time.Hour) }},
	{"forged", func(d *draft) { d.isForged = true }},
	{"missing", func(d *draft) { d.isMissing = true }},
	{"trusted", func(d *draft) { d.isTrusted = true }},
	{"renewed", func(d *draft) { d.hasExpiredTwin = true }},
	{"SHA-1", func(d *draft) { d.SignatureAlgorithm = x509.ECDSAWithSHA1 }},
	{"no CA", func(d *draft) { d.IsCA, d.MaxPathLen = false, 0 }},
	{"no basic constraints", func(d *draft) { d.BasicConstraintsValid = false }},
	{"no key usage", func(d *draft) { d.KeyUsage = 0 }},
	{"signs no certificates", func(d *draft) { d.KeyUsage = x509.KeyUsageDigitalSignature }},
	{"path length 0", pathLength(0)},
	{"path length 1", pathLength(1)},
	{"for clients", purpose(x509.ExtKeyUsageClientAuth)},
	{"for servers", purpose(x509.ExtKeyUsageServerAuth)},
	{"for anything", purpose(x509.ExtKeyUsageAny)},
	{"unknown extension", extension(false, 1, 1, 2, 3)},
	{"unknown critical extension", extension(true, 1, 1, 2, 3)},
	{"permits the name", func(d *draft) { d.PermittedDNSDomains = []string{"good.test"} }},
	{"permits another name", func(d *draft) { d.PermittedDNSDomains = []string{"other.test"} }},
	{"excludes the address", func(d *draft) {
		d.ExcludedIPRanges = []*net.IPNet{{IP: net.IP{127, 0, 0, 0}, Mask: net.CIDRMask(8, 32)}}
	}},
}

func extension(isCritical bool, value any, id ...int) func(*draft) {
	return func(d *draft) {
		d.ExtraExtensions = append(d.ExtraExtensions, pkix.Extension{Id: id, Critical: isCritical, Value: must(asn1.Marshal(value))})
	}
}

func purpose(usage x509.ExtKeyUsage) func(*draft) {
	return func(d *draft) { d.ExtKeyUsage = []x509.ExtKeyUsage{usage} }
}

func pathLength(length int) func(*draft) {
	return func(d *draft) {
		if d.IsCA {
			d.MaxPathLen, d.MaxPathLenZero = length, true
		}
	}
}

// chain is what one end presents, and what the other end trusts.
type chain struct {
	name      string
	presented tls.Certificate
	trusted   [][]byte
	// isUnsupported marks the chains of the row "ca-as-leaf" in COMPAT.md, which Quorate must reject.
	isUnsupported bool
}

// generate makes a chain of `length` certificates. The leaf has `form`, and certificate `at` has `change`. The leaf is
// certificate 0.
func generate(length int, form trait, at int, change trait) chain {
	c := chain{name: fmt.Sprintf("%s leaf, %s at %d of %d", form.name, change.name, at, length)}
	drafts := make([]*draft, length)
	for i := range drafts {
		drafts[i] = &draft{isTrusted: i == length-1, Certificate: x509.Certificate{
			Subject:   pkix.Name{CommonName: rand.Text()[:8]},
			NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
			BasicConstraintsValid: true, IsCA: i > 0, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		}}
	}
	leaf := drafts[0]
	leaf.DNSNames, leaf.IPAddresses = []string{"m.good.test"}, []net.IP{{127, 0, 0, 1}}
	form.apply(leaf)
	change.apply(drafts[at])
	key := newKey()
	for i, d := range slices.Backward(drafts) {
		issuer, issuerKey := d, key
		if i < length-1 {
			issuer, key = drafts[i+1], newKey()
		}
		made := [][]byte{d.sign(key, issuer, issuerKey)}
		if twin := *d; d.hasExpiredTwin && i > 0 {
			twin.NotAfter = time.Now().Add(-time.Hour)
			made = slices.Insert(made, 0, twin.sign(key, issuer, issuerKey))
		}
		if d.isTrusted && !d.isMissing {
			c.trusted = append(c.trusted, made...)
		}
		if i == 0 || !d.isTrusted && !d.isMissing {
			c.presented.Certificate = slices.Concat(made, c.presented.Certificate)
		}
	}
	c.presented.PrivateKey = key
	if !leaf.isTrusted {
		isDirect := drafts[1].isTrusted && drafts[1].PermittedDNSDomains == nil && drafts[1].ExcludedIPRanges == nil
		isOdd := leaf.isOdd() || leaf.IsCA && leaf.BasicConstraintsValid
		c.isUnsupported = isOdd && !isDirect || at > 0 && !drafts[at].isTrusted && drafts[at].isOdd()
	}
	return c
}

// isOdd says whether webpki cannot parse the certificate.
func (d *draft) isOdd() bool {
	isCritical := func(e pkix.Extension) bool { return e.Critical }
	return d.isVersion1 || d.hasUniqueID || d.NotBefore.IsZero() || d.MaxPathLen > 255 && d.BasicConstraintsValid ||
		slices.ContainsFunc(d.ExtraExtensions, isCritical)
}

func (d *draft) sign(key *ecdsa.PrivateKey, issuer *draft, issuerKey *ecdsa.PrivateKey) []byte {
	if d.isForged {
		issuerKey = newKey()
	}
	der := must(x509.CreateCertificate(rand.Reader, &d.Certificate, &issuer.Certificate, key.Public(), issuerKey))
	if !d.isVersion1 && !d.hasUniqueID {
		return der
	}
	// Go cannot write these forms, so edit the fields and sign them again.
	var parts struct {
		Fields    []asn1.RawValue
		Algorithm asn1.RawValue
		Signature asn1.BitString
	}
	must(asn1.Unmarshal(der, &parts))
	if extensions := len(parts.Fields) - 1; d.isVersion1 {
		parts.Fields = parts.Fields[1:extensions]
	} else {
		parts.Fields = slices.Insert(parts.Fields, extensions, asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 2, Bytes: []byte{0, 7}})
	}
	digest := sha256.Sum256(must(asn1.Marshal(parts.Fields)))
	signature := must(ecdsa.SignASN1(rand.Reader, issuerKey, digest[:]))
	parts.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	return must(asn1.Marshal(parts))
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
