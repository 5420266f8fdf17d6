// Usage: go run tickets.go TOPIC < buyers
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

type tickets struct {
	client *kgo.Client
	topic  string
	sold   int
	next   int64
}

// read waits for new events, and applies them.
func (t *tickets) read() {
	for _, event := range t.client.PollFetches(context.Background()).Records() {
		if !event.Attrs.IsControl() {
			t.sold, _ = strconv.Atoi(string(event.Value))
		}
		t.next = event.Offset + 1
	}
}

func (t *tickets) sell(buyer string) int {
	for {
		ticket, expected := t.sold+1, t.next
		event := kgo.KeyStringRecord(buyer, strconv.Itoa(ticket))
		event.Headers = []kgo.RecordHeader{{Key: "dlog-expected-offset", Value: fmt.Appendf(nil, "%s:%d", t.topic, expected)}}
		err := t.client.ProduceSync(context.Background(), event).FirstErr()
		// InvalidRecord means that another seller was faster.
		if err != nil && !errors.Is(err, kerr.InvalidRecord) {
			log.Fatal(err)
		}
		for t.next <= expected {
			t.read()
		}
		if err == nil {
			return ticket
		}
	}
}

func main() {
	topic := os.Args[1]
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(cmp.Or(os.Getenv("KAFKA_BOOTSTRAP"), "127.0.0.1:9092"), ",")...),
		kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}),
		kgo.KeepControlRecords(),
	)
	if err != nil {
		log.Fatal(err)
	}
	seller := tickets{client: client, topic: topic}
	for buyers := bufio.NewScanner(os.Stdin); buyers.Scan(); {
		fmt.Println("ticket", seller.sell(buyers.Text()), buyers.Text())
	}
}
