// Command go-library is a service that verifies tokens itself. The library also checks revocations.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"net/http"
	"time"

	"exequatur.example/sdk/verify"
)

func main() {
	var config verify.Config
	listen := flag.String("listen", "127.0.0.1:8080", "the address of this service")
	flag.StringVar(&config.Issuer, "issuer", "", "the issuer of the home region")
	flag.StringVar(&config.Audience, "audience", "", "the id of this service's [[resource]]")
	flag.Parse()
	region, err := verify.New(config)
	if err != nil {
		log.Fatal(err)
	}

	routes := http.NewServeMux()
	routes.Handle("GET /orders", region.Require("orders:read")(http.HandlerFunc(orders)))
	server := &http.Server{Addr: *listen, Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func orders(w http.ResponseWriter, r *http.Request) {
	caller, _ := verify.FromContext(r.Context())
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(map[string]string{"subject": caller.Subject})
}
