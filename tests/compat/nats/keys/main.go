// The NATS client of `cargo xtask bench --keys`: nats-keys URL MESSAGES SECONDS
//
// It fills a stream with 200-byte messages that each have their own subject. It then requests the last message of random subjects,
// a tenth of which do not exist, and prints the latencies in the format of `dlog bench get --json`.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// window is the number of messages that are published before the client waits for their acknowledgements.
const window = 2000

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func subject(number int) string {
	return "k." + strconv.Itoa(number)
}

// lookUp returns the sorted latencies in microseconds.
func lookUp(stream jetstream.Stream, messages int, length time.Duration) []int64 {
	var latencies []int64
	for end := time.Now().Add(length); time.Now().Before(end); {
		number, sent := rand.IntN(messages*10/9), time.Now()
		_, err := stream.GetLastMsgForSubject(context.Background(), subject(number))
		latencies = append(latencies, time.Since(sent).Microseconds())
		if number < messages && err != nil || number >= messages && !errors.Is(err, jetstream.ErrMsgNotFound) {
			log.Fatalf("the lookup of %d has the result %v", number, err)
		}
	}
	slices.Sort(latencies)
	return latencies
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: nats-keys URL MESSAGES SECONDS")
	}
	js := must(jetstream.New(must(nats.Connect(os.Args[1]))))
	messages, length := must(strconv.Atoi(os.Args[2])), time.Duration(must(strconv.Atoi(os.Args[3])))*time.Second
	config := jetstream.StreamConfig{Name: "keys", Subjects: []string{"k.*"}, AllowDirect: true}
	stream, value := must(js.CreateStream(context.Background(), config)), make([]byte, 192)
	for number := range messages {
		must(js.PublishAsync(subject(number), value))
		if (number+1)%window == 0 || number+1 == messages {
			<-js.PublishAsyncComplete()
		}
	}
	lookUp(stream, messages, length)
	latencies := lookUp(stream, messages, length)
	fmt.Printf("{\"latency_us\":{\"p50\":%d,\"p99\":%d}}\n", latencies[len(latencies)/2], latencies[len(latencies)*99/100])
}
