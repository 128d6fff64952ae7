// The server for tests of Google Cloud Storage: fake-gcs-server, and the uploads of the XML API, which it lacks.
package main

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"

	"github.com/fsouza/fake-gcs-server/fakestorage"
)

func main() {
	address := os.Args[1]
	options := fakestorage.Options{NoListener: true, PublicHost: address, Scheme: "http", Writer: io.Discard}
	server, err := fakestorage.NewServerWithOptions(options)
	if err != nil {
		log.Fatal(err)
	}
	handler := server.HTTPHandler()
	log.Fatal(http.ListenAndServe(address, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		bucket, object, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if r.Method != http.MethodPut || object == "" {
			handler.ServeHTTP(w, r)
			return
		}
		// The same upload in terms of the JSON API.
		upload := r.Clone(r.Context())
		upload.Method, upload.URL.Path, upload.URL.RawPath = http.MethodPost, "/upload/storage/v1/b/"+bucket+"/o", ""
		query := upload.URL.Query()
		query.Set("uploadType", "media")
		query.Set("name", object)
		if match := r.Header.Get("x-goog-if-generation-match"); match != "" {
			query.Set("ifGenerationMatch", match)
		}
		upload.URL.RawQuery = query.Encode()
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, upload)
		var stored struct{ Etag, Generation string }
		if answer.Code == http.StatusOK && json.Unmarshal(answer.Body.Bytes(), &stored) == nil {
			w.Header().Set("ETag", `"`+stored.Etag+`"`)
			w.Header().Set("x-goog-generation", stored.Generation)
			return
		}
		w.WriteHeader(answer.Code)
		w.Write(answer.Body.Bytes())
	})))
}
