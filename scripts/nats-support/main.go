// Publishes to a JetStream stream of one replica on files, and prints the times as JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

type underWay struct {
	ack  jetstream.PubAckFuture
	sent time.Time
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	address := flag.String("b", "127.0.0.1:4222", "the server")
	name := flag.String("t", "load", "stream and subject; created if it is not there")
	count := flag.Int("c", 1000, "messages")
	size := flag.Int("s", 100, "bytes of each")
	inFlight := flag.Int("in-flight", 1, "messages that are not acknowledged yet, at most")
	flag.Parse()

	streams := must(jetstream.New(must(nats.Connect(*address))))
	config := jetstream.StreamConfig{Name: *name, Storage: jetstream.FileStorage}
	must(streams.CreateOrUpdateStream(context.Background(), config))

	payload := make([]byte, *size)
	latencies := make([]time.Duration, 0, *count)
	var window []underWay
	began := time.Now()
	for len(latencies) < *count {
		for len(window) < *inFlight && len(latencies)+len(window) < *count {
			sent := time.Now()
			window = append(window, underWay{must(streams.PublishAsync(*name, payload)), sent})
		}
		select {
		case <-window[0].ack.Ok():
		case err := <-window[0].ack.Err():
			log.Fatal(err)
		}
		latencies = append(latencies, time.Since(window[0].sent))
		window = window[1:]
	}
	seconds := time.Since(began).Seconds()

	slices.Sort(latencies)
	at := func(percent int) float64 { return latencies[*count*percent/100].Seconds() * 1e6 }
	said := map[string]float64{"seconds": seconds, "p50": at(50), "p99": at(99)}
	if err := json.NewEncoder(os.Stdout).Encode(said); err != nil {
		log.Fatal(err)
	}
}
