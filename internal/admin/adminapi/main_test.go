package adminapi

import (
	"net/http"
	"testing"
)

func TestMain(m *testing.M) {
	http.DefaultClient.Transport = new(http.Transport) // closing a test server closes the idle connections of DefaultTransport
	m.Run()
}
