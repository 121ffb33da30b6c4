package command

import (
	"net/http"
	"testing"
)

func TestMain(m *testing.M) {
	http.DefaultClient.Transport = new(http.Transport) // avoid DefaultTransport, whose idle connections any test server's Close drops
	m.Run()
}
