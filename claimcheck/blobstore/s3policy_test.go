package blobstore_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/blobstore"
	"github.com/sidestep-dev/sidestep/claimcheck/storetest/s3server"
)

// rights is an S3 policy document.
type rights struct {
	Version   string
	Statement []statement
}

type statement struct {
	Effect    string
	Principal map[string]string `json:",omitempty"`
	Action    []string
	Resource  string
}

// documentedRights returns the policy from the manual's permissions page, for the user guest.
func documentedRights(t *testing.T) rights {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "administration", "backends.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, policy, _ := strings.Cut(string(page), "```json\n")
	policy, _, _ = strings.Cut(policy, "```")
	var r rights
	if err := json.Unmarshal([]byte(policy), &r); err != nil {
		t.Fatal(err)
	}
	for i := range r.Statement {
		r.Statement[i].Principal = map[string]string{"AWS": guest}
	}
	return r
}

// without returns a copy of r with one action removed.
func (r rights) without(action string) rights {
	r.Statement = slices.Clone(r.Statement)
	for i, s := range r.Statement {
		r.Statement[i].Action = slices.DeleteFunc(slices.Clone(s.Action), func(a string) bool { return a == action })
	}
	return r
}

// guest is a user whose only permissions come from the bucket policy. See hack/s3.
const guest = "guest"

// admin returns a client with full access to the server.
func admin(srv *s3server.Server) *s3.Client {
	return s3.New(s3.Options{
		Region: "us-east-1", BaseEndpoint: aws.String(srv.URL), UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(srv.AccessKey, srv.SecretKey, ""),
	})
}

// grant makes r the policy of the bucket "claims".
func grant(t *testing.T, srv *s3server.Server, r rights) {
	t.Helper()
	policy, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	_, err = admin(srv).PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: aws.String("claims"), Policy: aws.String(string(policy))})
	if err != nil {
		t.Fatalf("policy %s: %v", policy, err)
	}
}

// The documented permissions are sufficient, and each of them is necessary.
func TestTheDocumentedPolicyIsWhatS3Needs(t *testing.T) {
	srv := s3server.Start(t)
	asGuest := *srv
	asGuest.AccessKey = guest
	open := func(folder string) claimcheck.Store {
		s := openS3(t, blobstore.S3Config{
			Bucket: "claims", Prefix: folder, Endpoint: srv.URL, CredentialsFile: credentialsFile(t, &asGuest),
		})
		t.Cleanup(func() { s.Close() })
		return s
	}
	s, all := open("sidestep"), documentedRights(t)
	if err := useAll(t.Context(), s); err == nil {
		t.Fatal("the user needs no policy: this test proves nothing")
	}
	grant(t, srv, all)
	if err := useAll(t.Context(), s); err != nil {
		t.Errorf("something else is needed: %v", err)
	}
	if err := open("other").Put(t.Context(), "x", strings.NewReader("x")); !errors.Is(err, claimcheck.ErrUnavailable) {
		t.Errorf("put into a folder that is not ours: %v", err)
	}
	for _, of := range all.Statement {
		for _, action := range of.Action {
			grant(t, srv, all.without(action))
			if err := useAll(t.Context(), s); err == nil {
				t.Errorf("%s is allowed, and nobody needs it", action)
			}
			grant(t, srv, all)
			if err := empty(t.Context(), s); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// useAll exercises every store operation, and cleans up afterwards.
func useAll(ctx context.Context, s claimcheck.Store) error {
	for name, size := range map[string]int64{"small": 10, "large": 6 * mib} {
		if err := s.Put(ctx, name, random(1, size)); err != nil {
			return err
		}
		r, err := s.Open(ctx, name, 3, 4)
		if err != nil {
			return err
		}
		got, err := io.ReadAll(r)
		if err := errors.Join(err, r.Close()); err != nil || len(got) != 4 {
			return fmt.Errorf("read %d bytes of 4: %w", len(got), err)
		}
	}
	broken := errors.New("the client has gone")
	if err := s.Put(ctx, "half", io.MultiReader(random(1, 6*mib), failing{broken})); !errors.Is(err, broken) {
		return fmt.Errorf("put of what breaks off: %w", err)
	}
	var names []string
	for o, err := range s.List(ctx, "") {
		if err != nil {
			return err
		}
		names = append(names, o.Name)
	}
	if got := strings.Join(names, " "); got != "large small" {
		return fmt.Errorf("there are %q, want large and small", got)
	}
	return empty(ctx, s)
}

func empty(ctx context.Context, s claimcheck.Store) error {
	for o, err := range s.List(ctx, "") {
		if err != nil {
			return err
		}
		if err := s.Delete(ctx, o.Name); err != nil {
			return err
		}
	}
	return nil
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }
