// Usage: go run orders.go produce|consume TOPIC
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	bootstrap := cmp.Or(os.Getenv("KAFKA_BOOTSTRAP"), "127.0.0.1:9092")
	options = append(options, kgo.SeedBrokers(strings.Split(bootstrap, ",")...))
	if user := os.Getenv("KAFKA_USER"); user != "" {
		pem, err := os.ReadFile(os.Getenv("KAFKA_CA"))
		check(err)
		authorities := x509.NewCertPool()
		authorities.AppendCertsFromPEM(pem)
		login := scram.Auth{User: user, Pass: os.Getenv("KAFKA_PASSWORD")}
		options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: authorities}), kgo.SASL(login.AsSha256Mechanism()))
	}
	client, err := kgo.NewClient(options...)
	check(err)
	return client
}

func produce(ctx context.Context, topic string) {
	client := connect(kgo.DefaultProduceTopic(topic))
	defer client.Close()
	for number := 1; number <= 3; number++ {
		record := kgo.KeyStringRecord(fmt.Sprint("customer-", number), fmt.Sprint("order ", number))
		check(client.ProduceSync(ctx, record).FirstErr())
	}
}

func consume(ctx context.Context, topic string) {
	client := connect(kgo.ConsumeTopics(topic), kgo.ConsumerGroup("stock"), kgo.DisableAutoCommit())
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return
		}
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Printf("%s %s\n", record.Key, record.Value)
		}
		check(client.CommitUncommittedOffsets(context.Background()))
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if os.Args[1] == "produce" {
		produce(ctx, os.Args[2])
	} else {
		consume(ctx, os.Args[2])
	}
}
