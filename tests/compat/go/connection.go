package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"
)

// login is how clients reach the broker if COMPAT_CA names a certificate authority.
type login struct {
	tls                       *tls.Config
	mechanism, user, password string
}

// givenLogin is nil for a broker without TLS and logins.
func givenLogin() *login {
	authority := os.Getenv("COMPAT_CA")
	if authority == "" {
		return nil
	}
	pem, err := os.ReadFile(authority)
	if err != nil {
		panic(err)
	}
	version := map[string]uint16{"1.2": tls.VersionTLS12, "1.3": tls.VersionTLS13}[os.Getenv("COMPAT_TLS")]
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: version, MaxVersion: version}
	config.RootCAs.AppendCertsFromPEM(pem)
	return &login{config, os.Getenv("COMPAT_MECHANISM"), os.Getenv("COMPAT_USER"), os.Getenv("COMPAT_PASSWORD")}
}

// connected are the options of a franz-go client: all the nodes that it may begin with, its login, and more.
func connected(bootstrap string, more ...kgo.Opt) []kgo.Opt {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(bootstrap, ",")...)}
	if given := givenLogin(); given != nil {
		auth := scram.Auth{User: given.user, Pass: given.password}
		mechanism := auth.AsSha512Mechanism()
		switch given.mechanism {
		case "SCRAM-SHA-256":
			mechanism = auth.AsSha256Mechanism()
		case "PLAIN":
			mechanism = saslplain.Auth{User: given.user, Pass: given.password}.AsMechanism()
		}
		options = append(options, kgo.DialTLSConfig(given.tls), kgo.SASL(mechanism))
	}
	return append(options, more...)
}

func (l *login) setSarama(config *sarama.Config) {
	config.Net.TLS.Enable, config.Net.TLS.Config = true, l.tls
	config.Net.SASL.Enable, config.Net.SASL.Mechanism = true, sarama.SASLMechanism(l.mechanism)
	config.Net.SASL.User, config.Net.SASL.Password = l.user, l.password
	hash := map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": xdg.SHA256, "SCRAM-SHA-512": xdg.SHA512}[l.mechanism]
	config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hash} }
}

// saramaScram is the part of SCRAM that sarama leaves to its users.
type saramaScram struct {
	hash xdg.HashGeneratorFcn
	*xdg.ClientConversation
}

// Begin is called by the library before each login.
func (s *saramaScram) Begin(user, password, identity string) error {
	client, err := s.hash.NewClient(user, password, identity)
	if err == nil {
		s.ClientConversation = client.NewConversation()
	}
	return err
}
