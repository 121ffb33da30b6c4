package command

import (
	"net/http"
	"testing"
)

func TestMain(m *testing.M) {
	http.DefaultClient.Transport = new(http.Transport) // a test server that ends closes the connections of the default one
	m.Run()
}
