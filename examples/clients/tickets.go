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
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	maxAttempts = 1000
	readTimeout = 15 * time.Second
)

type tickets struct {
	client *kgo.Client
	topic  string
	sold   int
	next   int64
}

// readPast applies new events until the position is after offset. It returns false after a timeout.
func (t *tickets) readPast(offset int64) bool {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()
	for t.next <= offset && ctx.Err() == nil {
		for _, event := range t.client.PollFetches(ctx).Records() {
			if !event.Attrs.IsControl() {
				t.sold, _ = strconv.Atoi(string(event.Value))
			}
			t.next = event.Offset + 1
		}
	}
	return t.next > offset
}

func (t *tickets) sell(buyer string) (int, error) {
	for range maxAttempts {
		ticket, expected := t.sold+1, t.next
		event := kgo.KeyStringRecord(buyer, strconv.Itoa(ticket))
		event.Headers = []kgo.RecordHeader{{Key: "dlog-expected-offset", Value: fmt.Appendf(nil, "%s:%d", t.topic, expected)}}
		err := t.client.ProduceSync(context.Background(), event).FirstErr()
		if err != nil && !errors.Is(err, kerr.InvalidRecord) {
			return 0, err
		}
		// After a conflict, the log contains the event of a faster seller.
		hasEvent := t.readPast(expected)
		if err == nil {
			return ticket, nil
		}
		if !hasEvent {
			return 0, fmt.Errorf("rejected without a conflict: is dlog.append.condition set on %s? %w", t.topic, err)
		}
	}
	return 0, fmt.Errorf("other writers were faster %d times", maxAttempts)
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
		ticket, err := seller.sell(buyers.Text())
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("ticket", ticket, buyers.Text())
	}
}
