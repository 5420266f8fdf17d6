// The NATS client of `cargo xtask failover --commits`: nats-client HISTORY URL...
//
// It creates a stream with three replicas, prints the name of its leader, and then publishes a message every 10 ms until its
// standard input ends. The history has the sends and the deliveries, in the format of tests/history/src/merge.rs.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sys/unix"
)

const (
	stream       = "failover-in"
	sendInterval = 10 * time.Millisecond
	attempts     = 120
)

type history struct{ file *os.File }

func (h history) write(phase, fields string) {
	var now unix.Timespec
	must(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	_, err := fmt.Fprintf(h.file, "{\"at\":%d,\"process\":1,\"type\":%q,%s}\n", now.Nano(), phase, fields)
	must(err)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func retry[T any](attempt func(context.Context) (T, error)) T {
	for left := attempts; ; left-- {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		value, err := attempt(ctx)
		cancel()
		if err == nil || left == 0 {
			must(err)
			return value
		}
		time.Sleep(250 * time.Millisecond)
	}
}

// connect returns a connection to the server with this name, or to the first server if the name is empty.
func connect(urls []string, name string) jetstream.JetStream {
	return retry(func(context.Context) (jetstream.JetStream, error) {
		for _, url := range urls {
			connection, err := nats.Connect(url)
			if err != nil {
				return nil, err
			}
			if name == "" || connection.ConnectedServerName() == name {
				return jetstream.New(connection)
			}
			connection.Close()
		}
		return nil, fmt.Errorf("no server is named %s", name)
	})
}

// consume records the deliveries of a consumer on the stream's leader, from which Kafka's consumers read too.
func consume(js jetstream.JetStream, leader string, h history) {
	consumer := retry(func(ctx context.Context) (jetstream.Consumer, error) {
		config := jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, Replicas: 1, MemoryStorage: true}
		consumer, err := js.CreateConsumer(ctx, stream, config)
		if err == nil && consumer.CachedInfo().Cluster.Leader != leader {
			err = errors.New("the consumer is on another server")
		}
		return consumer, err
	})
	_, err := consumer.Consume(func(message jetstream.Msg) {
		h.write("ok", fmt.Sprintf(`"f":"poll","records":{"%s-0":[[0,%s]]}`, stream, message.Data()))
	})
	must(err)
}

func publish(js jetstream.JetStream, value int, h history) {
	fields := fmt.Sprintf(`"f":"send","log":"%s-0","value":%d`, stream, value)
	h.write("invoke", fields)
	future, err := js.PublishAsync(stream, []byte(strconv.Itoa(value)))
	must(err)
	go func() {
		select {
		case <-future.Ok():
			h.write("ok", fields)
		case <-future.Err():
			h.write("info", fields)
		}
	}()
}

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: nats-client HISTORY URL...")
	}
	file, err := os.OpenFile(os.Args[1], os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	must(err)
	h, urls := history{file}, os.Args[2:]
	js := connect(urls, "")
	leader := retry(func(ctx context.Context) (string, error) {
		created, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: stream, Replicas: 3})
		if err != nil {
			return "", err
		}
		if name := created.CachedInfo().Cluster.Leader; name != "" {
			return name, nil
		}
		return "", errors.New("the stream has no leader")
	})
	js = connect(urls, leader)
	consume(js, leader, h)
	fmt.Println(leader)
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		must(err)
		os.Exit(0)
	}()
	ticker := time.NewTicker(sendInterval)
	for value := 1; ; value++ {
		<-ticker.C
		publish(js, value, h)
	}
}
