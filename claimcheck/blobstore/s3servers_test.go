package blobstore_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/blobstore"
	"github.com/sidestep-dev/sidestep/claimcheck/storetest/s3server"
)

// likeGoogle puts a proxy that imitates Google Cloud Storage in front of srv. The proxy changes Accept-Encoding before the
// signature is checked, and refuses Amazon's newer checksums.
func likeGoogle(t *testing.T, srv *s3server.Server) (endpoint string) {
	t.Helper()
	to, err := url.Parse(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Host = r.In.Host // keep the original Host, because the request's signature covers it
		r.Out.Header.Set("Accept-Encoding", r.In.Header.Get("Accept-Encoding")+",gzip(gfe)")
	}}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name := range r.Header {
			if name = strings.ToLower(name); strings.HasPrefix(name, "x-amz-checksum-") || name == "x-amz-sdk-checksum-algorithm" || name == "x-amz-trailer" {
				t.Errorf("%s %s has the header %s", r.Method, r.URL, name)
				w.WriteHeader(http.StatusBadRequest)
				return
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	return front.URL
}

func TestAServerMayChangeAcceptEncoding(t *testing.T) {
	srv := s3server.Start(t)
	s := openS3(t, blobstore.S3Config{Bucket: "claims", Endpoint: likeGoogle(t, srv), CredentialsFile: credentialsFile(t, srv)})
	defer s.Close()
	if err := useAll(t.Context(), s); err != nil {
		t.Error(err)
	}
}

// Stores in two folders of one bucket see neither each other's objects nor the rest of the bucket.
func TestAFolderOfABucket(t *testing.T) {
	srv := s3server.Start(t)
	_, err := admin(srv).PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: aws.String("claims"), Key: aws.String("report.txt"), Body: strings.NewReader("not ours"),
	})
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, folder := range []string{"a", "a/b", "ab"} {
		s := openS3(t, blobstore.S3Config{Bucket: "claims", Prefix: folder, Endpoint: srv.URL, CredentialsFile: credentialsFile(t, srv)})
		defer s.Close()
		if folder == "a" {
			// Start an unfinished upload outside the stores' folders.
			_, err := admin(srv).CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: aws.String("claims"), Key: aws.String("other/half")})
			if err != nil {
				t.Fatal(err)
			}
			_, err = admin(srv).CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: aws.String("claims"), Key: aws.String("a/half")})
			if err != nil {
				t.Fatal(err)
			}
			partial := 0
			for o, err := range s.List(t.Context(), "") {
				if err != nil {
					t.Fatal(err)
				}
				if !o.Partial || !strings.HasPrefix(o.Name, "half") {
					t.Errorf("the store sees %+v", o)
				}
				partial++
				if err := s.Delete(t.Context(), o.Name); err != nil {
					t.Error(err)
				}
			}
			if partial != 1 {
				t.Errorf("it sees %d uploads, want 1", partial)
			}
		}
		if err := useAll(t.Context(), s); err != nil {
			t.Errorf("folder %s: %v", folder, err)
		}
		if err := s.Put(t.Context(), "payload/x", strings.NewReader(folder)); err != nil {
			t.Fatal(err)
		}
		wantObject(t, s, "payload/x", strings.NewReader(folder))
		names = append(names, folder+"/payload/x")
	}
	out, err := admin(srv).ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: aws.String("claims")})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, o := range out.Contents {
		got = append(got, aws.ToString(o.Key))
	}
	if want := strings.Join([]string{names[1], names[0], names[2], "report.txt"}, " "); strings.Join(got, " ") != want {
		t.Errorf("the bucket has %q, want %q", got, want)
	}
}

// imitation opens a store on a fake S3 server that uses the given handler.
func imitation(t *testing.T, handle http.HandlerFunc) claimcheck.Store {
	t.Helper()
	server := httptest.NewServer(handle)
	t.Cleanup(server.Close)
	file := credentialsFile(t, &s3server.Server{AccessKey: "made-up", SecretKey: "made-up"})
	s := openS3(t, blobstore.S3Config{Bucket: "claims", Endpoint: server.URL, CredentialsFile: file})
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// A plain 404 must not count as a missing object, because a proxy also answers 404 when it has no route to S3.
func TestOnlyS3ItselfSaysThatAnObjectIsMissing(t *testing.T) {
	for body, want := range map[string]error{
		"<Error><Code>NoSuchKey</Code></Error>": claimcheck.ErrNotFound,
		"404 page not found":                    claimcheck.ErrUnavailable,
		"":                                      claimcheck.ErrUnavailable,
	} {
		s := imitation(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			_, _ = w.Write([]byte(body))
		})
		if _, err := s.Open(t.Context(), "x", 0, -1); !errors.Is(err, want) {
			t.Errorf("for %q: got %v, want %v", body, err, want)
		}
	}
}

// The fake server imitates Backblaze B2, which rejects conditional writes.
func TestAServerThatRefusesTheConditionOfACreateSaysSo(t *testing.T) {
	s := imitation(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("If-None-Match") != "" {
			w.WriteHeader(http.StatusNotImplemented)
		}
	})
	if err := s.(claimcheck.Creator).Create(t.Context(), "x", nil); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
