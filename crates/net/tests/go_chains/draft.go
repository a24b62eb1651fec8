// Encodes and signs certificates. crypto/x509 would refuse to write many of them.
package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"math/big"
	"slices"
	"strings"
)

const null = "\x05\x00"

var plainKeys, otherKeys []crypto.Signer

// All strings are DER.
type draft struct {
	version                               int
	serial, subject, start, end, uniqueID string
	extensions                            []string
	key                                   crypto.Signer
	issuer                                *draft
	hash                                  crypto.Hash
	// Selects RSA-PSS unless it is zero.
	saltBytes int
	// The first is done before signing, and the second afterwards.
	isDamaged, isForged bool
	encoded             []byte
}

func newAuthority(name string, key crypto.Signer) *draft {
	d := &draft{
		version: 3, serial: number(1), subject: commonName(12, name), key: key, hash: crypto.SHA256,
		start: der(23, "200101000000Z"), end: der(23, "400101000000Z"),
	}
	d.issuer = d
	d.set(basicConstraints, true, seq(yes))
	return d
}

func (d *draft) remove(id string) {
	d.extensions = slices.DeleteFunc(slices.Clone(d.extensions), func(it string) bool { return strings.HasPrefix(it, id) })
}

func (d *draft) set(id string, isCritical bool, value string) {
	d.remove(id)
	d.extensions = append(d.extensions, id+when(isCritical, yes)+der(4, value))
}

func (d *draft) encode() string {
	var extensions string
	for _, fields := range d.extensions {
		extensions += seq(fields)
	}
	algorithm, options := d.algorithm()
	body := when(d.version != 1, der(0xa0, number(d.version-1))) + d.serial + algorithm + d.issuer.subject +
		seq(d.start, d.end) + d.subject + string(must(x509.MarshalPKIXPublicKey(d.key.Public()))) + d.uniqueID +
		when(extensions != "", der(0xa3, seq(extensions)))
	if d.isDamaged {
		body = damage(body)
	}

	whole := seq(seq(body), algorithm, der(3, "\x00", sign(d.issuer.key, []byte(seq(body)), options)))
	if d.isForged {
		return damage(whole)
	}
	return whole
}

func (d *draft) algorithm() (string, crypto.SignerOpts) {
	rank := slices.Index([]crypto.Hash{crypto.SHA1, crypto.SHA256, crypto.SHA384, crypto.SHA512}, d.hash)
	pkcs := func(last int) string { return oid(1, 2, 840, 113549, 1, 1, last) }

	switch d.issuer.key.(type) {
	case ed25519.PrivateKey:
		return seq(oid(1, 3, 101, 112)), crypto.Hash(0)
	case *ecdsa.PrivateKey:
		if d.hash == crypto.SHA1 {
			return seq(oid(1, 2, 840, 10045, 4, 1)), d.hash
		}
		return seq(oid(1, 2, 840, 10045, 4, 3, rank+1)), d.hash
	}
	if d.saltBytes == 0 || d.issuer.key.(*rsa.PrivateKey).N.BitLen() < 2048 {
		return seq(pkcs([]int{5, 11, 12, 13}[rank]), pick(null, "")), d.hash
	}

	hash := seq(oid(2, 16, 840, 1, 101, 3, 4, 2, rank), pick(null, ""))
	trailer := when(oneIn(4), der(0xa3, number(pick(1, 2))))
	parameters := seq(der(0xa0, hash), der(0xa1, seq(pkcs(8), hash)), der(0xa2, number(d.saltBytes)), trailer)
	return seq(pkcs(10), parameters), &rsa.PSSOptions{SaltLength: pick(d.saltBytes, d.hash.Size()), Hash: d.hash}
}

// The same input gives the same signature.
func sign(key crypto.Signer, message []byte, options crypto.SignerOpts) string {
	if options.HashFunc() != 0 {
		hash := options.HashFunc().New()
		hash.Write(message)
		message = hash.Sum(nil)
	}
	if _, isPSS := options.(*rsa.PSSOptions); isPSS {
		return string(must(key.Sign(strings.NewReader(strings.Repeat("s", 128)), message, options)))
	}
	return string(must(key.Sign(nil, message, options)))
}

func damage(text string) string {
	bytes := []byte(text)
	at := dice.Intn(len(bytes))
	bytes[at] = pick(bytes[at]^(1<<dice.Intn(8)), bytes[at]+1, bytes[at]-1, byte(dice.Intn(256)), 0, 0x80, 0xff)
	return string(bytes)
}

func makeKeys() {
	for range 10 {
		plainKeys = append(plainKeys, curveKey(elliptic.P256()))
	}
	otherKeys = []crypto.Signer{
		curveKey(elliptic.P384()), curveKey(elliptic.P521()), ed25519.NewKeyFromSeed(randomBytes(32)),
		rsaKey(1024), rsaKey(2048), rsaKey(2056),
	}
}

func curveKey(curve elliptic.Curve) crypto.Signer {
	secret := randomBytes((curve.Params().BitSize + 7) / 8)
	secret[0] = 0
	return must(ecdsa.ParseRawPrivateKey(curve, secret))
}

// rsa.GenerateKey does not repeat itself for a seed.
func rsaKey(bits int) crypto.Signer {
	const exponent = 65537
	key := &rsa.PrivateKey{PublicKey: rsa.PublicKey{N: big.NewInt(1), E: exponent}}
	order := big.NewInt(1)

	for range 100_000 {
		prime := new(big.Int).Rand(dice, new(big.Int).Lsh(big.NewInt(1), uint(bits/2)))
		prime.SetBit(prime, 0, 1).SetBit(prime, bits/2-1, 1).SetBit(prime, bits/2-2, 1)
		if !prime.ProbablyPrime(0) || new(big.Int).Mod(prime, big.NewInt(exponent)).Int64() == 1 {
			continue
		}

		key.Primes = append(key.Primes, prime)
		key.N.Mul(key.N, prime)
		order.Mul(order, new(big.Int).Sub(prime, big.NewInt(1)))
		if len(key.Primes) == 2 {
			key.D = new(big.Int).ModInverse(big.NewInt(exponent), order)
			key.Precompute()
			return key
		}
	}
	panic("no primes were found")
}

func randomBytes(count int) []byte {
	bytes := make([]byte, count)
	dice.Read(bytes)
	return bytes
}

func der(tag byte, parts ...string) string {
	element := must(asn1.Marshal([]byte(strings.Join(parts, ""))))
	element[0] = tag
	return string(element)
}

func seq(parts ...string) string { return der(0x30, parts...) }
func number(value int) string    { return string(must(asn1.Marshal(value))) }
func oid(arcs ...int) string     { return string(must(asn1.Marshal(asn1.ObjectIdentifier(arcs)))) }

func commonName(tag byte, text string) string {
	return seq(der(0x31, seq(oid(2, 5, 4, 3), der(tag, text))))
}

func when(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}
