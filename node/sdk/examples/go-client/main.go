// Command go-client gets a person's token with Exequatur's library, calls a service, and prints the answer. The
// library finds the person's home region.
package main

import (
	"context"
	"flag"
	"io"
	"log"
	"net/http"
	"os"

	"exequatur.example/sdk/client"
)

func main() {
	file := flag.String("federation", "federation.json", "the output of `exequatur config export`")
	region := flag.String("region", "", "the name of a region in which this client is registered")
	clientID := flag.String("client-id", "", "the id of this [[client]] there")
	resource := flag.String("resource", "", "the id of the service's [[resource]]")
	service := flag.String("url", "http://127.0.0.1:8080/orders", "the URL to call")
	flag.Parse()
	federation, err := os.ReadFile(*file)
	if err != nil {
		log.Fatal(err)
	}

	// Once for the process:
	credentials := client.Credentials{ID: *clientID, Secret: os.Getenv("EXEQUATUR_CLIENT_SECRET")}
	regions, err := client.New(client.Config{
		Federation:  federation,
		Credentials: map[string]client.Credentials{*region: credentials},
	})
	if err != nil {
		log.Fatal(err)
	}

	// For each request of a person:
	global := os.Getenv("GLOBAL_TOKEN")
	source := regions.TokenSource(context.Background(), *resource, global, client.WithScopes("orders:read"))
	response, err := source.HTTPClient().Get(*service)
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		log.Fatalf("the service answers %s", response.Status)
	}
	if _, err := io.Copy(os.Stdout, response.Body); err != nil {
		log.Fatal(err)
	}
}
