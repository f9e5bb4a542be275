// Command canaryapp is a service with Prometheus metrics. Its variable MODE selects a
// defect: erroring, slow or hanging.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

var bounds = []float64{0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10}

func main() {
	var requests atomic.Int64
	var mu sync.Mutex
	var total, failed int
	buckets := make([]int, len(bounds))
	http.HandleFunc("/{$}", func(w http.ResponseWriter, req *http.Request) {
		began, mode, isThird := time.Now(), os.Getenv("MODE"), requests.Add(1)%3 == 0
		time.Sleep(60 * time.Millisecond) // simulated work
		fails := mode == "erroring" && isThird
		switch {
		case fails:
			w.WriteHeader(http.StatusInternalServerError)
		case mode == "slow":
			time.Sleep(600 * time.Millisecond) // simulated work
		case mode == "hanging" && isThird:
			<-req.Context().Done()
		}
		mu.Lock()
		defer mu.Unlock()
		if total++; fails {
			failed++
		}
		for i, bound := range bounds {
			if time.Since(began).Seconds() <= bound {
				buckets[i]++
			}
		}
	})
	http.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(w, "requests_total{code=\"200\"} %d\nrequests_total{code=\"500\"} %d\nseconds_bucket{le=\"+Inf\"} %d\n", total-failed, failed, total)
		for i, bound := range bounds {
			fmt.Fprintf(w, "seconds_bucket{le=\"%g\"} %d\n", bound, buckets[i])
		}
	})
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}
