// The changes that are made to a valid chain. Each leaves some chains valid.
package main

import (
	"crypto"
	"net"
	"net/netip"
	"slices"
)

const (
	yes      = "\x01\x01\xff"
	emailTag = 0x81
	dnsTag   = 0x82
	uriTag   = 0x86
	ipTag    = 0x87
)

func standard(last int) string { return oid(2, 5, 29, last) }

var (
	keyID, keyUsage, altNames                     = standard(14), standard(15), standard(17)
	basicConstraints, nameConstraints, crlPoints  = standard(19), standard(30), standard(31)
	policyList, policyMappings, issuerKeyID       = standard(32), standard(33), standard(35)
	policyConstraints, purposes, inhibitAnyPolicy = standard(36), standard(37), standard(54)
	authorityAccess                               = oid(1, 3, 6, 1, 5, 5, 7, 1, 1)
)

// Those with many cases are listed more than once.
var changes = []struct {
	name  string
	apply func(*scene)
}{
	{"period", period}, {"authority", authority}, {"purpose", purpose}, {"fields", fields}, {"keys", keys},
	{"extension", extension}, {"host", host}, {"host", host}, {"syntax", syntax},
	{"constraints", constraints}, {"constraints", constraints}, {"constraints", constraints},
	{"policies", policies}, {"policies", policies}, {"policies", policies},
	{"paths", paths}, {"paths", paths}, {"damage", damaged}, {"damage", damaged}, {"damage", damaged},
}

func period(s *scene) {
	d := pick(s.chain...)
	*pick(&d.start, &d.end) = pick(
		der(23, pick("291231235959Z", "300101000000Z", "300101000001Z", "491231235959Z", "500101000000Z")),
		der(23, pick("28", "31"), pick("0101", "0229", "1301"), pick("0000", "000000", "240000", "235960"), "Z"),
		der(23, "300101000000", pick("+0100", "-0100", "+0000", "-0060", "+01", "")),
		der(24, pick("1900", "2029", "2050", "9999"), "1231235959", pick("Z", "Z", ".5Z", "-0130")),
	)
}

func authority(s *scene) {
	d := pick(s.chain...)
	switch dice.Intn(5) {
	case 0:
		d.remove(basicConstraints)
	case 1:
		d.set(basicConstraints, oneIn(2), seq(pick(yes, "", "\x01\x01\x00", "\x01\x01\x01")))
	case 2:
		usages := pick("\x00", "\x07\x80", "\x02\x04", "\x01\x86", "\x07\x00\x80", "\x06\x00\x40", "\x03\x04")
		d.set(keyUsage, oneIn(2), der(3, usages))
	default:
		d.set(basicConstraints, oneIn(2), seq(yes, number(dice.Intn(4)-1)))
	}
}

func purpose(s *scene) {
	pick(s.chain...).set(purposes, oneIn(2), seq(several(0, 2, func() string {
		if oneIn(5) {
			return pick(oid(2, 5, 29, 37, 0), oid(2, 16, 840, 1, 113730, 4, 1))
		}
		return oid(1, 3, 6, 1, 5, 5, 7, 3, pick(1, 2, 3))
	})))
}

func fields(s *scene) {
	d := pick(s.chain...)
	switch dice.Intn(4) {
	case 0:
		d.version = pick(1, 1, 2, 4, 0)
	case 1:
		d.serial = der(2, pick("\x00", "\xff", "", "\x00\x01", "\xff\x80", "longer than twenty bytes"))
	case 2:
		d.uniqueID = der(pick[byte](0x81, 0x82, 0x84), "\x00id")
	default:
		text := pick("", "12", "a*&b", "a_", "é", "\xd8\x00", "\xff\xfe", "web.corp.test")
		d.subject = commonName(pick[byte](12, 18, 19, 20, 22, 26, 28, 30), text)
	}
}

func keys(s *scene) {
	d := pick(s.chain...)
	d.issuer.key = pick(append(slices.Clone(otherKeys), d.issuer.key)...)
	d.hash = pick(crypto.SHA1, crypto.SHA256, crypto.SHA384, crypto.SHA512)
	d.saltBytes = pick(0, 0, d.hash.Size(), d.hash.Size(), 20)
}

func extension(s *scene) {
	d := pick(s.chain...)
	link := der(uriTag, "http://ca.test")
	one := pick([][2]string{
		{oid(1, 2, pick(3, 1<<31-1, 1<<31)), null},
		{standard(18), seq(link)},
		{keyID, der(4, "a")},
		{issuerKeyID, seq(der(0x80, "a"))},
		{crlPoints, seq(seq(der(0xa0, der(pick[byte](0xa0, 0xa1), link))))},
		{authorityAccess, seq(seq(oid(1, 2, 3), link))},
		{altNames, seq(pick("", der(0xa4, d.subject)))},
	}...)

	d.set(one[0], oneIn(3), one[1])
	if oneIn(10) {
		d.extensions = append(d.extensions, pick(d.extensions...))
	}
}

func domain() string {
	front := pick("", "web.", "web.", "WEB.", "*.", "*.", "a.web.", pick("x", "w*.", "*b.", "-a.", "a_b.", ".", "a b."))
	return front + pick("corp.test", "corp.test", "Corp.Test", "test", pick("corp.test.", "1", "*", "*.test", ""))
}

func address() string { return pick("10.0.0.1", "10.9.0.1", "192.0.2.1", "fd00::1", "::1") }

func packed(address string) string { return string(netip.MustParseAddr(address).AsSlice()) }

func user() string { return pick("a", "a", "A", `"a"`, `\a`, "b.c") }

func name(tag byte) string {
	switch tag {
	case ipTag:
		// No constraint covers the second one, because Curule is stricter there.
		return der(tag, packed(address()))
	case uriTag:
		host := pick(domain(), domain(), domain(), pick("10.0.0.1", "[::1]"))
		return der(tag, "spiffe://", when(oneIn(5), "corp.test@"), host, when(oneIn(5), ":1"), "/web")
	case emailTag:
		return der(tag, user(), "@", domain())
	}
	return der(tag, domain())
}

func host(s *scene) {
	leaf := s.chain[0]
	s.host = pick(domain(), domain(), domain(), pick(address(), "[::1]", "::ffff:10.0.0.1", "203.0.113.1"))
	leaf.set(altNames, oneIn(2), seq(several(1, 4, func() string { return name(pick[byte](dnsTag, dnsTag, ipTag)) })))
	if oneIn(10) {
		s.host = "web.corp.test"
		leaf.subject = commonName(12, domain())
		leaf.remove(altNames)
	}
}

// Odd URIs and email addresses. Some parts of them are read only below a constraint.
func syntax(s *scene) {
	noise := func() string {
		return several(0, 3, func() string {
			mark := string(rune(dice.Intn(128)))
			return pick("a", "a", "1", ".", ":", "/", "@", "?", "#", "%41", "%z", "[::1]", `"`, `\`, mark, mark)
		})
	}
	uri := der(uriTag, pick("", "//", "a:", "a://", "http://"), noise(), pick("", "corp.test"), noise())
	quote := pick("", `"`)
	email := der(emailTag, quote, noise(), quote, "@corp.test")

	s.host = ""
	s.chain[0].set(altNames, false, seq(pick(uri, uri, email)))
	if oneIn(2) {
		s.chain[0].issuer.set(nameConstraints, true, seq(der(pick[byte](0xa0, 0xa1), seq(der(uriTag, "corp.test")))))
	}
}

func subtree(tag byte, isExcluded bool) string {
	zone := pick("corp.test", ".corp.test", "WEB.corp.test", "test", "other.test", pick("", ".", "test.", "10.0.0.1"))
	switch {
	case oneIn(20):
		return seq(der(0xa4, commonName(12, "corp")))
	case tag == emailTag && oneIn(2):
		return seq(der(tag, user(), "@corp.test"))
	case tag != ipTag:
		return seq(der(tag, zone))
	}

	networks := []string{"10.0.0.0/8", "10.0.0.0/16", "9.0.0.0/8", "192.0.2.1/32", "fd00::/8"}
	if !isExcluded {
		networks = append(networks, "10.1.2.3/8", "0.0.0.0/0", "::/0")
	}
	network := netip.MustParsePrefix(pick(networks...))
	return seq(der(tag, string(network.Addr().AsSlice()), string(net.CIDRMask(network.Bits(), network.Addr().BitLen()))))
}

func constraints(s *scene) {
	tags := []byte{dnsTag, uriTag, emailTag, ipTag}
	tag := pick(tags...)
	names := several(1, 2, func() string { return name(pick(tag, tag, tag, pick(tags...))) })
	permitted := der(0xa0, several(0, 3, func() string { return subtree(tag, false) }))
	excluded := der(0xa1, several(1, 2, func() string { return subtree(tag, true) }))

	s.host = ""
	pick(s.chain[0], pick(s.chain...)).set(altNames, false, seq(names))
	pick(s.chain...).issuer.set(nameConstraints, oneIn(2), seq(pick(permitted, excluded, permitted+excluded)))
}

func policies(s *scene) {
	all := []string{oid(1, 2, 1), oid(1, 2, 1<<40), oid(2, 5, 29, 32, 0)}
	policy := func() string { return all[dice.Intn(pick(2, 2, 2, 3))] }
	count := func(tag byte) string { return der(tag, pick("\x00", "\x00", "\x01", "\x02", "\x03", "\xff")) }

	for _, d := range s.chain {
		var listed string
		for _, at := range dice.Perm(3)[:pick(1, 1, 1, 1, 2, 2, 2, pick(0, 3))] {
			listed += seq(all[at])
		}
		d.set(policyList, oneIn(2), seq(listed))
		d.set(policyConstraints, oneIn(2), seq(when(oneIn(2), count(0x80)), when(oneIn(3), count(0x81))))
		if oneIn(3) {
			d.set(policyMappings, oneIn(2), seq(several(1, 2, func() string { return seq(policy(), policy()) })))
		}
		if oneIn(3) {
			d.set(inhibitAnyPolicy, oneIn(2), count(2))
		}
		if oneIn(6) {
			d.subject = d.issuer.subject
		}
	}
}

func paths(s *scene) {
	d := pick(s.chain...)
	twin := *d
	twin.serial = number(2)
	pool := pick(&s.sent, &s.trusted)

	switch dice.Intn(7) {
	case 0:
		*pool = (*pool)[min(1, len(*pool)):]
	case 1:
		s.trusted = []*draft{d}
	case 2: // A namesake with another key takes its place.
		twin.key = plainKeys[9]
		*pool = append(slices.DeleteFunc(*pool, func(it *draft) bool { return it == d }), &twin)
	case 3: // This may close a circle.
		twin.issuer = pick(s.chain...)
		s.sent = append(s.sent, &twin)
	case 4:
		if oneIn(8) {
			crowd(s, d)
		}
	default: // Another root signs it too, and one of the two paths may be bad.
		twin.issuer = newAuthority("other root", plainKeys[9])
		s.sent = append(s.sent, &twin)
		s.trusted = append(s.trusted, twin.issuer)
		pick(period, authority, purpose)(&scene{chain: []*draft{d, &twin, twin.issuer}})
	}
	dice.Shuffle(len(s.sent), func(one, other int) { s.sent[one], s.sent[other] = s.sent[other], s.sent[one] })
}

// About as many wrong issuers as the search may try. Key IDs can move the right one to the front.
func crowd(s *scene, d *draft) {
	for at := range 96 + dice.Intn(6) {
		wrong := *d.issuer
		wrong.serial = number(10 + at)
		wrong.key = plainKeys[9]
		s.trusted = slices.Insert(s.trusted, 0, &wrong)
	}
	if oneIn(2) {
		d.set(issuerKeyID, false, seq(der(0x80, "a")))
		d.issuer.set(keyID, false, der(4, pick("a", "b")))
	}
}

func damaged(s *scene) {
	d := pick(s.chain...)
	pick(extension, extension, constraints, policies, purpose, authority, keys)(&scene{chain: []*draft{d}})

	if len(d.extensions) > 0 && oneIn(2) {
		d.extensions = slices.Clone(d.extensions)
		last := &d.extensions[len(d.extensions)-1]
		*last = damage(*last)
		return
	}
	*pick(&d.isDamaged, &d.isDamaged, &d.isForged) = true
}

func several(least, most int, one func() string) (all string) {
	for range least + dice.Intn(most-least+1) {
		all += one()
	}
	return all
}
