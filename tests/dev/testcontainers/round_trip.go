// Starts the image with the Kafka module of Testcontainers, and sends a record through it.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	container := must(kafka.Run(ctx, os.Args[1]))
	defer container.Terminate(ctx)
	client := must(kgo.NewClient(
		kgo.SeedBrokers(must(container.Brokers(ctx))...),
		kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("test"),
		kgo.ConsumeTopics("orders"),
	))
	defer client.Close()
	must(client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("placed")}).First())
	fmt.Println("received", string(client.PollFetches(ctx).Records()[0].Value))
}
