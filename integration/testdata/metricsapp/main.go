// Command metricsapp exposes its variable VERSION as a metric. With the argument "work",
// it is a background worker.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"time"
)

func main() {
	for len(os.Args) > 1 && os.Args[1] == "work" {
		time.Sleep(time.Hour)
	}
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "shop_version", os.Getenv("VERSION"))
	})))
}
