package store

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func TestTheMonitorPortAnswersHealthAlone(t *testing.T) {
	c := Config{
		Dir: t.TempDir(), Name: "s-0", Listen: brokertest.FreeAddress(t), Cluster: brokertest.FreeAddress(t),
		Monitor: brokertest.FreeAddress(t), User: "sidestep", PasswordFile: passwordFile(t, password),
	}
	start(t, c)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	get := func(path string) (int, string) {
		resp, err := client.Get("http://" + c.Monitor + path)
		if err != nil {
			return 0, err.Error()
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, strings.TrimSpace(string(b))
	}
	await.For(t, "it to be well", func() error {
		if status, text := get("/healthz"); status != http.StatusOK {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
	// The health endpoint must not reveal whether a stream exists.
	for _, query := range []string{"", "?js-server-only=true", "?js-enabled-only=true", "?details=true", "?account=$G&stream=x"} {
		if status, text := get("/healthz" + query); status != http.StatusOK || text != `{"status":"ok"}` {
			t.Errorf("/healthz%s: %d %s", query, status, text)
		}
	}
	for _, path := range []string{"/", "/varz", "/connz", "/routez", "/subsz", "/accountz", "/jsz?accounts=true&streams=true", "/debug/vars"} {
		if status, text := get(path); status != http.StatusNotFound {
			t.Errorf("%s: %d %.60s", path, status, text)
		}
	}
}
