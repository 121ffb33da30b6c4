package transport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/segmentio/kafka-go/sasl"
)

// msk is the SASL mechanism for Amazon MSK. It presigns a URL with AWS credentials, and sends the URL's parts to the broker. See "Message
// Exchange with Kafka Broker" in the README of aws/aws-msk-iam-auth.
type msk struct {
	login *Login

	mu  sync.Mutex
	aws *aws.Config
}

const (
	mskVersion = "2020_10_22"
	mskService = "kafka-cluster"
	// nothingHashed is the SHA-256 of an empty body.
	nothingHashed = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
)

func (m *msk) Name() string { return mechanismMSK }

// config returns the AWS configuration. It is loaded once: the SDK keeps credentials fresh.
func (m *msk) config(ctx context.Context) (*aws.Config, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.aws != nil {
		return m.aws, nil
	}
	var o []func(*config.LoadOptions) error
	if m.login.CredentialsFile != "" {
		o = append(o, config.WithSharedCredentialsFiles([]string{m.login.CredentialsFile}))
	}
	c, err := config.LoadDefaultConfig(ctx, o...)
	if err != nil {
		return nil, err
	}
	m.aws = &c
	return m.aws, nil
}

func (m *msk) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	at := sasl.MetadataFromContext(ctx)
	if at == nil {
		return nil, nil, errors.New("the broker's name is not known")
	}
	c, err := m.config(ctx)
	if err != nil {
		return nil, nil, err
	}
	region := m.login.Region
	if region == "" {
		region = regionOf(at.Host)
	}
	if region == "" {
		region = c.Region
	}
	if region == "" {
		return nil, nil, fmt.Errorf("the region of %s is not known: set sasl.region", at.Host)
	}
	who, err := c.Credentials.Retrieve(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("find AWS credentials: %w", err)
	}
	payload, err := sign(ctx, who, at.Host, region)
	return m, payload, err
}

// regionOf returns the AWS region in a broker's name, such as
// b-1.cluster.a1b2c3.c2.kafka.eu-west-1.amazonaws.com, or "".
func regionOf(host string) string {
	parts := strings.Split(host, ".")
	if i := slices.Index(parts, "amazonaws"); i > 1 && strings.HasPrefix(parts[i-2], "kafka") {
		return parts[i-1]
	}
	return ""
}

func sign(ctx context.Context, who aws.Credentials, host, region string) ([]byte, error) {
	if strings.Contains(host, ":") {
		host = net.JoinHostPort(host, "") // IPv6, in brackets
		host = strings.TrimSuffix(host, ":")
	}
	query := url.Values{"Action": {"kafka-cluster:Connect"}, "X-Amz-Expires": {"900"}}
	u := url.URL{Scheme: "https", Host: host, Path: "/", RawQuery: query.Encode()}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	signed, _, err := v4.NewSigner().PresignHTTP(ctx, who, r, nothingHashed, mskService, region, time.Now().UTC())
	if err != nil {
		return nil, err
	}
	s, err := url.Parse(signed)
	if err != nil {
		return nil, err
	}
	payload := map[string]string{"version": mskVersion, "host": host, "user-agent": "sidestep"}
	for name, values := range s.Query() {
		payload[strings.ToLower(name)] = values[0]
	}
	return json.Marshal(payload)
}

// Next handles the broker's response, which holds a request ID on success and is empty otherwise.
func (m *msk) Next(_ context.Context, challenge []byte) (bool, []byte, error) {
	if len(challenge) == 0 {
		return false, nil, errors.New("the broker refuses the AWS credentials")
	}
	return true, nil, nil
}
