package transport

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/segmentio/kafka-go/sasl"
	saslplain "github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"

	"github.com/sidestep-dev/sidestep/internal/base/textfile"
)

// Login holds the SASL settings. kafkabackend.Config documents the fields.
type Login struct {
	Mechanism, UserFile, PasswordFile, TokenFile, TokenURL string
	Scopes, Extensions                                     []string
	Region, CredentialsFile                                string
}

// Names of SASL mechanisms.
const (
	mechanismPlain  = "PLAIN"
	mechanismBearer = "OAUTHBEARER"
	mechanismMSK    = "AWS_MSK_IAM"
)

// Mechanisms returns the SASL mechanisms that a login can name.
func Mechanisms() []string {
	return []string{mechanismPlain, "SCRAM-SHA-256", "SCRAM-SHA-512", mechanismBearer, mechanismMSK}
}

var extension = regexp.MustCompile(`^[A-Za-z]+=[ -~]+$`)

func (l *Login) Validate() error {
	for i, e := range l.Extensions {
		if l.Mechanism != mechanismBearer || !extension.MatchString(e) || strings.HasPrefix(e, "auth=") {
			return fmt.Errorf("kafka: SASL extension %d: OAUTHBEARER and NAME=VALUE are wanted, with a name of letters other than auth", i+1)
		}
	}
	user := l.UserFile != "" && l.PasswordFile != ""
	switch l.Mechanism {
	case "":
		if l.UserFile+l.PasswordFile+l.TokenFile+l.TokenURL+l.CredentialsFile != "" {
			return fmt.Errorf("kafka: a user or password is given, but no SASL mechanism (%s)", strings.Join(Mechanisms(), ", "))
		}
	case mechanismPlain, "SCRAM-SHA-256", "SCRAM-SHA-512":
		if !user {
			return fmt.Errorf("kafka: SASL %s needs files with a user and a password", l.Mechanism)
		}
	case mechanismBearer:
		if (l.TokenFile == "") == (l.TokenURL == "") {
			return errors.New("kafka: SASL OAUTHBEARER needs either a file with a token, or the URL that gives one")
		}
		if l.TokenURL != "" && !user {
			return errors.New("kafka: the URL of tokens needs files with the client's id and secret")
		}
		if u, err := url.Parse(l.TokenURL); err != nil || (l.TokenURL != "" && (u.Host == "" || (u.Scheme != "https" && u.Scheme != "http"))) {
			return fmt.Errorf("kafka: URL of tokens %q: http or https is wanted", l.TokenURL)
		}
	case mechanismMSK:
	default:
		return fmt.Errorf("kafka: SASL mechanism %q: %s are possible", l.Mechanism, strings.Join(Mechanisms(), ", "))
	}
	return nil
}

// perLink returns a function that each new connection calls to get its SASL mechanism.
func (l *Login) perLink() (func() (sasl.Mechanism, error), error) {
	switch l.Mechanism {
	case mechanismBearer:
		m := &bearer{login: l}
		return func() (sasl.Mechanism, error) { return m, nil }, nil
	case mechanismMSK:
		m := &msk{login: l}
		return func() (sasl.Mechanism, error) { return m, nil }, nil
	}
	_, err := l.password()
	return l.password, err
}

func (l *Login) password() (sasl.Mechanism, error) {
	u, err := secretIn("user", l.UserFile)
	if err != nil {
		return nil, err
	}
	p, err := secretIn("password", l.PasswordFile)
	if err != nil {
		return nil, err
	}
	switch l.Mechanism {
	case "SCRAM-SHA-256":
		return scram.Mechanism(scram.SHA256, u, p)
	case "SCRAM-SHA-512":
		return scram.Mechanism(scram.SHA512, u, p)
	}
	return saslplain.Mechanism{Username: u, Password: p}, nil
}

func secretIn(what, file string) (string, error) {
	b, err := textfile.Read(file)
	if err != nil {
		return "", fmt.Errorf("kafka: read %s: %w", what, err)
	}
	return strings.TrimSpace(string(b)), nil
}
