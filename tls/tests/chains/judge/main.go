// Command judge verifies chains of certificates as Go's crypto/tls does, and with it etcd.
//
// Each argument is a directory with the files presented.crt and trusted.crt. For each, the command
// prints two lines, for a client's and a server's certificate: "ok", or the reason for the refusal.
package main

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log"
	"os"
	"path/filepath"
)

func main() {
	for _, dir := range os.Args[1:] {
		presented := read(dir, "presented.crt")
		trusted := read(dir, "trusted.crt")
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} {
			if err := verify(presented, trusted, usage); err != nil {
				fmt.Printf("%q\n", err.Error())
			} else {
				fmt.Println("ok")
			}
		}
	}
}

func read(dir, name string) []byte {
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		log.Fatal(err)
	}
	return text
}

func verify(presented, trusted []byte, usage x509.ExtKeyUsage) error {
	options := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{usage},
	}
	options.Roots.AppendCertsFromPEM(trusted)
	var leaf *x509.Certificate
	for block, rest := pem.Decode(presented); block != nil; block, rest = pem.Decode(rest) {
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return err
		}
		if leaf == nil {
			leaf = certificate
		} else {
			options.Intermediates.AddCert(certificate)
		}
	}
	if leaf == nil {
		return fmt.Errorf("no certificate is presented")
	}
	_, err := leaf.Verify(options)
	return err
}
