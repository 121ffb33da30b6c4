package payloadstores

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strconv"
)

// This file validates payload store URLs. Package claimcheck/stores documents their forms, and adds the clients for S3, GCS and
// Azure that this package leaves out.

func checkFile(u *url.URL) error {
	switch {
	case u.Host != "":
		return fmt.Errorf("file:// takes an absolute path, as in file:///%s%s", u.Host, u.Path)
	case u.Path == "" || u.Path == "/":
		return errors.New("file:// without a folder")
	case path.Clean(u.Path) != u.Path && path.Clean(u.Path)+"/" != u.Path:
		return fmt.Errorf("path %q is not clean: want %q", u.Path, path.Clean(u.Path))
	}
	return nil
}

func checkMemory(u *url.URL) error {
	if u.Host != "" || u.Path != "" {
		return errors.New("mem:// takes neither a host nor a path")
	}
	return nil
}

// bucketName loosely matches the bucket names of S3, GCS, Azure and NATS.
var bucketName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,221}$`)

// checkBucket checks a URL that must name an entire bucket, without a folder.
func checkBucket(u *url.URL) error {
	if u.Path != "" && u.Path != "/" {
		return fmt.Errorf("path %q: a bucket is used whole", u.Path)
	}
	return checkFolder(u)
}

// folderName matches paths that need no escaping in a URL or an access policy. No segment may begin with a dot.
var folderName = regexp.MustCompile(`^(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*/?$`)

// maxFolder limits the length of a folder path, so that payload names still fit in a 1024-byte object key.
const maxFolder = 512

// checkFolder checks the URL of a bucket, or of a folder in a bucket.
func checkFolder(u *url.URL) error {
	switch {
	case u.Host == "":
		return fmt.Errorf("%s:// without a bucket", u.Scheme)
	case !bucketName.MatchString(u.Host):
		return fmt.Errorf("bucket %q is not a name", u.Host)
	case !folderName.MatchString(u.Path):
		return fmt.Errorf("folder %q: want letters, digits, . _ and -, in parts divided by single slashes", u.Path)
	case len(u.Path) > maxFolder:
		return fmt.Errorf("a folder of %d characters: at most %d", len(u.Path), maxFolder)
	}
	return nil
}

func checkEndpoint(s string) error {
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil || u.RawQuery != "" {
		return fmt.Errorf("%q is not a URL like https://host:port", s)
	}
	return nil
}

func checkNATS(s string) error {
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || u.Scheme != "nats" && u.Scheme != "tls" {
		return fmt.Errorf("%q is not a URL like nats://host:port", s)
	}
	if u.User != nil {
		return errors.New("it must not hold credentials: give credentials-file")
	}
	return nil
}

func checkTrue(s string) error {
	if s != "true" {
		return fmt.Errorf("%q: want true, or nothing", s)
	}
	return nil
}

func checkSize(s string) error {
	if n, err := strconv.ParseInt(s, 10, 64); err != nil || n <= 0 || n > 1<<50 {
		return fmt.Errorf("%q is not a number of bytes", s)
	}
	return nil
}

func checkReplicas(s string) error {
	if n, err := strconv.Atoi(s); err != nil || n < 1 || n > 5 {
		return fmt.Errorf("%q is not between 1 and 5", s)
	}
	return nil
}
