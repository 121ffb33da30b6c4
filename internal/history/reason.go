package history

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"
)

// This file turns failed attempts into readable reasons for the command line, the web page and waiting callers.

// Reason explains in words why a delivery attempt failed, or returns "" if it succeeded. Its arguments are the HTTP status (0 if there was
// no response), the error text, and the start of the response body.
func Reason(status int, err, answer string) string {
	if sink, step, found := strings.Cut(err, "; "); found && strings.HasPrefix(sink, sinkPrefix) {
		return Reason(status, step, answer) + "; " + sink + " and may have acted: ask it before you redrive"
	}
	var address string
	if strings.HasPrefix(err, "post to ") {
		address, err, _ = strings.Cut(err, ": ") // drop the address, which the reader already knows
	}
	switch {
	case err == "" && status == 0, status >= 200 && status <= 299 && err == "":
		return ""
	case status != 0 && (status < 200 || status > 299):
		text := fmt.Sprintf("answered %d", status)
		if line, _, _ := strings.Cut(strings.TrimSpace(answer), "\n"); status == http.StatusForbidden && line != "" {
			text += ": " + line // a 403 body usually names the remedy; other bodies may be long
		} else if m := envoyLostStep.FindStringSubmatch(line); m != nil {
			text += ": its proxy got no answer from it (" + m[1] + ")"
		}
		return text
	case strings.HasPrefix(err, "unusable reply: "):
		return whyUnusable(strings.TrimPrefix(err, "unusable reply: "))
	case strings.HasPrefix(answer, "no answer within "):
		limit, wrong := time.ParseDuration(strings.TrimPrefix(answer, "no answer within "))
		if wrong == nil {
			return "no answer within " + spoken(limit)
		}
	case strings.HasPrefix(err, "cannot connect: "):
		return "cannot connect: " + err[strings.LastIndex(err, ": ")+2:]
	case unreadable.MatchString(err):
		return NotHTTP
	case strings.HasPrefix(err, "connection closed before an answer"):
		if strings.Contains(err, "connection reset") && clusterService.MatchString(address) {
			return hungUp + "; if its pods are in a mesh with strict mTLS, the dispatchers must be in the mesh too"
		}
		return hungUp
	case strings.HasSuffix(err, "i/o timeout"), strings.HasSuffix(err, "deadline exceeded"):
		return "no answer in time"
	}
	return err
}

// sinkPrefix is stored in dead letters. It comes before the step's error, because a long text is cut.
const sinkPrefix = "its dead letter sink, which is not repeatable, "

// WithFailedSink adds to a step's error that the only call of its dead letter sink has failed too. status is the sink's, or 0.
func WithFailedSink(step error, status int) error {
	if status == 0 {
		return fmt.Errorf("%sgave no answer or was cut off; %w", sinkPrefix, step)
	}
	return fmt.Errorf("%sanswered %d; %w", sinkPrefix, status, step)
}

const hungUp = "it closed the connection without an answer"

// clusterService matches the URL of a Kubernetes Service. If a Service resets a connection, Reason hints at a mesh with strict mTLS.
var clusterService = regexp.MustCompile(`://[^/]+\.svc([.:/]|$)`)

// envoyLostStep matches the error body that an Envoy proxy sends when the step behind it is unreachable or has hung up.
var envoyLostStep = regexp.MustCompile(`^upstream connect error or disconnect/reset before headers\..*?reset reason: ([a-z ]{1,40})`)

// NotHTTP is the reason for an answer whose header cannot be read.
const NotHTTP = "its answer is not HTTP"

// unreadable matches the errors that our two HTTP clients return for a response that is not HTTP.
var unreadable = regexp.MustCompile(`^error when reading response headers: .*(status code|first line|HTTP version)|malformed HTTP`)

var missingAttribute = regexp.MustCompile(`^attribute ([a-z0-9]+) is missing`)

// whyUnusable says in words why a step's answer cannot be used.
func whyUnusable(text string) string {
	text = strings.TrimPrefix(text, "invalid CloudEvent: ")
	if m := missingAttribute.FindStringSubmatch(text); m != nil {
		return m[1] + " is missing in its answer"
	}
	return "its answer cannot be used: " + text
}

// spoken formats a configured limit as people write it: "1.5 s", "2 min".
func spoken(d time.Duration) string {
	for _, u := range []struct {
		name   string
		length time.Duration
	}{{"h", time.Hour}, {"min", time.Minute}, {"s", time.Second}} {
		if d >= u.length && (u.length == time.Second || d%u.length == 0) {
			return fmt.Sprintf("%g %s", float64(d)/float64(u.length), u.name)
		}
	}
	return fmt.Sprintf("%g ms", float64(d)/float64(time.Millisecond))
}
