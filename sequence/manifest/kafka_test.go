package manifest

import (
	"strings"
	"testing"
)

func TestKafkaIsReadAsItIsWritten(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]Kafka{
		"settled: keep, compression: zstd, maxRequestBytes: 1046528": {Settled: "keep", Compression: "zstd", MaxRequestBytes: 1046528},
		"sasl: {mechanism: OAUTHBEARER, tokenFile: /t}":              {SASL: KafkaSASL{Mechanism: "OAUTHBEARER", TokenFile: "/t"}},
		"sasl: {mechanism: OAUTHBEARER, tokenURL: 'https://idp/token', scope: 'a b', extensions: {x: lkc-1, z: p}, userFile: /u, passwordFile: /p}": {SASL: KafkaSASL{
			Mechanism: "OAUTHBEARER", TokenURL: "https://idp/token", Scope: "a b", Extensions: "x=lkc-1 z=p", UserFile: "/u", PasswordFile: "/p",
		}},
		"sasl: {mechanism: OAUTHBEARER, secret: s}":                                {SASL: KafkaSASL{Mechanism: "OAUTHBEARER", Secret: "s"}},
		"sasl: {mechanism: AWS_MSK_IAM}":                                           {SASL: KafkaSASL{Mechanism: "AWS_MSK_IAM"}},
		"sasl: {mechanism: AWS_MSK_IAM, region: eu-west-1, credentialsFile: /aws}": {SASL: KafkaSASL{Mechanism: "AWS_MSK_IAM", Region: "eu-west-1", CredentialsFile: "/aws"}},
	} {
		set, err := ParseOnCluster("c", configText("  kafka: |\n    {brokers: ['k:1'], "+text+"}\n"))
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		got := set.Config.Kafka
		if got.Brokers = nil; got.SASL != want.SASL || got.Settled != want.Settled || got.Compression != want.Compression || got.MaxRequestBytes != want.MaxRequestBytes {
			t.Errorf("%s: %+v", text, got)
		}
	}
}

func TestTLSIsOnWhereItIsNamedAndForMSK(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"partitions: 1":                  false,
		"tls: {}":                        true,
		"sasl: {mechanism: AWS_MSK_IAM}": true,
		"sasl: {mechanism: PLAIN, userFile: /u, passwordFile: /p}": false,
	} {
		set, err := ParseOnCluster("c", configText("  kafka: |\n    {brokers: ['k:1'], "+text+"}\n"))
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := set.Config.Kafka.TLS; got != want {
			t.Errorf("%s: TLS %v", text, got)
		}
	}
}

func TestKafkaSaysWhatDoesNotGoTogether(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"settled: delete":                                            "data.kafka.settled: want remove or keep",
		"compression: brotli":                                        "data.kafka.compression: want",
		"maxRequestBytes: 1000":                                      "data.kafka.maxRequestBytes: want a whole number from 600000",
		"sasl: {mechanism: GSSAPI}":                                  "OAUTHBEARER or AWS_MSK_IAM",
		"sasl: {mechanism: PLAIN, tokenFile: /t}":                    "go with the mechanism OAUTHBEARER",
		"sasl: {mechanism: PLAIN, region: eu-west-1}":                "go with the mechanism AWS_MSK_IAM",
		"sasl: {extensions: {a: b}}":                                 "extensions go with",
		"sasl: {extensions: {auth: b}}":                              "other than auth",
		"sasl: {mechanism: OAUTHBEARER}":                             "needs a tokenFile, or a tokenURL",
		"sasl: {mechanism: OAUTHBEARER, tokenURL: u}":                "needs the client's id and secret",
		"sasl: {userFile: /u, passwordFile: /p}":                     "go together",
		"sasl: {mechanism: PLAIN, userFile: /u}":                     "go together",
		"sasl: {mechanism: PLAIN, secret: s, tokenFile: /t}":         "name either it or them",
		"sasl: {mechanism: OAUTHBEARER, tokenURL: u, tokenFile: /t}": "name either tokenFile or tokenURL",
	} {
		_, err := ParseOnCluster("c", configText("  kafka: |\n    {brokers: ['k:1'], "+text+"}\n"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
