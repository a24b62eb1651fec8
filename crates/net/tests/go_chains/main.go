// Generates chains from a seed, and prints each with the verdict of crypto/x509. main.rs reads the lines.
package main

import (
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"flag"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"time"
)

// A real clock is never at a whole second.
var now = time.Date(2030, 1, 1, 0, 0, 0, 5e8, time.UTC)
var dice *rand.Rand

type scene struct {
	// The leaf comes first, and the root last.
	chain         []*draft
	sent, trusted []*draft
	host          string
	isClient      bool
}

func main() {
	seed := flag.Int64("seed", 1, "selects the chains")
	count := flag.Int("count", 1, "the number of chains")
	flag.Parse()
	dice = rand.New(rand.NewSource(*seed))
	makeKeys()

	for range *count {
		s := validScene()
		var names []string
		for range pick(1, 1, 1, 2, 3) {
			change := pick(changes...)
			change.apply(s)
			names = append(names, change.name)
		}

		sent := encodeAll(slices.Concat(s.chain[:1], s.sent))
		trusted := encodeAll(s.trusted)
		verdict := "ok"
		if err := s.verify(sent, trusted); err != nil {
			verdict = strings.Map(printable, err.Error())
		}
		fmt.Printf("%s\t%d\t%t\t%s\t%s\t%s\t%s\n",
			strings.Join(names, "+"), now.Unix(), s.isClient, s.host, joined(sent), joined(trusted), verdict)
	}
}

func validScene() *scene {
	s := &scene{host: pick("web.corp.test", ""), isClient: oneIn(3)}
	length := pick(1, 2, 2, 3, 3, 3, 4, 4, 5, 9)
	for at := range length {
		s.chain = append(s.chain, newAuthority(fmt.Sprint("number ", at), plainKeys[at]))
	}
	for at, d := range s.chain {
		d.issuer = s.chain[min(at+1, length-1)]
	}

	s.chain[0].extensions = nil
	s.chain[0].set(altNames, false, seq(der(dnsTag, "web.corp.test")))
	s.sent = slices.Clone(s.chain[1:max(1, length-dice.Intn(2))])
	s.trusted = []*draft{s.chain[length-1]}
	return s
}

// As in a handshake, a malformed root is left out, and any malformed certificate of the peer is an error.
func (s *scene) verify(sent, trusted [][]byte) error {
	options := x509.VerifyOptions{
		DNSName: s.host, CurrentTime: now, Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(),
	}
	if s.isClient {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	for _, bytes := range trusted {
		if root, err := x509.ParseCertificate(bytes); err == nil {
			options.Roots.AddCert(root)
		}
	}

	var leaf *x509.Certificate
	for at, bytes := range sent {
		parsed, err := x509.ParseCertificate(bytes)
		switch {
		case err != nil:
			return fmt.Errorf("unreadable: %w", err)
		case at == 0:
			leaf = parsed
		default:
			options.Intermediates.AddCert(parsed)
		}
	}
	chains, err := leaf.Verify(options)
	if err == nil && len(slices.DeleteFunc(chains, hasWeakIssuer)) == 0 {
		return errors.New("valid only with a weak key, which Curule refuses")
	}
	return err
}

func hasWeakIssuer(chain []*x509.Certificate) bool {
	return slices.ContainsFunc(chain[1:], func(issuer *x509.Certificate) bool {
		key, isRSA := issuer.PublicKey.(*rsa.PublicKey)
		return isRSA && key.N.BitLen() < 2048
	})
}

func encodeAll(drafts []*draft) (all [][]byte) {
	for _, d := range drafts {
		if d.encoded == nil {
			d.encoded = []byte(d.encode())
		}
		all = append(all, d.encoded)
	}
	return all
}

func joined(all [][]byte) (text string) {
	for _, bytes := range all {
		text += base64.StdEncoding.EncodeToString(bytes) + " "
	}
	return text
}

func printable(letter rune) rune {
	if letter < ' ' || letter > '~' {
		return '?'
	}
	return letter
}

func pick[T any](choices ...T) T { return choices[dice.Intn(len(choices))] }
func oneIn(times int) bool       { return dice.Intn(times) == 0 }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
