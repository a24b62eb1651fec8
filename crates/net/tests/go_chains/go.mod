module chains

go 1.27

// Consul 1.16 is built with these. The last one lets the seed decide the salt of RSA-PSS.
godebug (
	urlstrictcolons=0
	x509negativeserial=1
	cryptocustomrand=1
)
