// Command gosdk is a step on the CloudEvents SDK. Its Service needs sidestep.dev/link: http, as http.Get opens no file:// link.
package main

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"github.com/cloudevents/sdk-go/v2/binding"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"
)

func main() {
	log.Fatal(http.ListenAndServe(":"+cmp.Or(os.Getenv("PORT"), "8080"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := step(w, r); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})))
}

func step(w http.ResponseWriter, r *http.Request) error {
	event, err := cehttp.NewEventFromHTTPRequest(r)
	if err != nil {
		return err
	}
	data := event.Data()
	if r.Header.Get("Sidestep-Claim") != "" {
		if data, err = download(r.Header.Get("Ce-Dataref")); err != nil {
			return err
		}
	}
	fmt.Println("got", len(data), "bytes")
	event.SetExtension("sha256", fmt.Sprintf("%x", sha256.Sum256(data)))
	return cehttp.WriteResponseWriter(r.Context(), binding.ToMessage(event), http.StatusOK, w)
}

func download(link string) ([]byte, error) {
	response, err := http.Get(link)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the link answered %s", response.Status)
	}
	return io.ReadAll(response.Body)
}
