// Command s3 is a real S3 server on loopback, for tests and benchmarks:
// versitygw over a folder.
//
//	test --> go build --> s3 -dir D --> {"url":"http://127.0.0.1:41234"} on stdout
//	  '---- stdin: closed when the test is over, however it ends --> exit
//
// It is a separate module, to keep its dependencies out of the main one. AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY define the
// admin user. A second user, "guest", has the same secret, and only the rights that a bucket policy grants.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/backend/meta"
	"github.com/versity/versitygw/backend/posix"
	"github.com/versity/versitygw/embedgw"
)

func main() {
	dir := flag.String("dir", "", "folder of the buckets; made if missing")
	addr := flag.String("addr", "127.0.0.1:0", "address to listen at; port 0 for any")
	bucket := flag.String("bucket", "claims", "bucket to make")
	flag.Parse()
	if err := run(*dir, *addr, *bucket); err != nil {
		fmt.Fprintln(os.Stderr, "s3:", err)
		os.Exit(1)
	}
}

func run(dir, addr, bucket string) error {
	if dir == "" {
		return errors.New("-dir is missing")
	}
	addr, err := freePort(addr)
	if err != nil {
		return err
	}
	// The gateway changes into its bucket directory, so paths must be absolute.
	dir, err = filepath.Abs(dir)
	if err != nil {
		return err
	}
	buckets, sidecar := filepath.Join(dir, "buckets"), filepath.Join(dir, "meta")
	for _, d := range []string{filepath.Join(buckets, bucket), sidecar} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return err
		}
	}
	// Store attributes in separate files, because not every test machine's file system supports xattrs.
	attributes, err := meta.NewSideCar(sidecar)
	if err != nil {
		return err
	}
	store, err := posix.New(buckets, attributes, posix.PosixOpts{SideCarDir: sidecar})
	if err != nil {
		return err
	}
	access, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	accounts, err := users(filepath.Join(dir, "users"), access, secret)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	go announce(ctx, addr)
	return embedgw.RunVersityGW(ctx, store, &embedgw.Config{
		RootUserAccess: access,
		RootUserSecret: secret,
		IAMService:     accounts,
		Region:         "us-east-1",
		Ports:          []string{addr},
		MaxConnections: 10_000, MaxRequests: 10_000, MultipartMaxParts: 10_000,
		Quiet: true, KeepAlive: true,
	})
}

// users creates the server's user accounts, which are stored in dir.
func users(dir, access, secret string) (auth.IAMService, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	s, err := auth.NewInternal(auth.Account{Access: access, Secret: secret, Role: auth.RoleAdmin}, dir)
	if err != nil {
		return nil, err
	}
	err = s.CreateAccount(auth.Account{Access: "guest", Secret: secret, Role: auth.RoleUser})
	if err != nil && !errors.Is(err, auth.ErrUserExists) { // the user already exists after a restart
		return nil, err
	}
	return s, nil
}

// freePort replaces port 0 with a free port, because the gateway does not report which port it bound.
func freePort(addr string) (string, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return "", err
	}
	defer l.Close()
	return l.Addr().String(), nil
}

// announce waits until the port accepts connections, and then prints the URL for the test.
func announce(ctx context.Context, addr string) {
	for ctx.Err() == nil {
		conn, err := net.DialTimeout("tcp", addr, time.Second)
		if err == nil {
			conn.Close()
			fmt.Printf("{\"url\":\"http://%s\"}\n", addr)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
