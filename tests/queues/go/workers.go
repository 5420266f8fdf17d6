// Workers with franz-go. tests/clients/src/queues/workers.rs describes their plans and lines.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func connect(bootstrap string, options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(bootstrap, ",")...))...))
}

// ackResults collects the answers to the acknowledgements of one client.
type ackResults struct {
	lock    sync.Mutex
	results kgo.ShareAckResults
}

func (a *ackResults) add(_ *kgo.Client, results kgo.ShareAckResults) {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.results = append(a.results, results...)
}

// take returns nil if there were answers since its last call, and all were successes.
func (a *ackResults) take() error {
	a.lock.Lock()
	defer a.lock.Unlock()
	results := a.results
	a.results = nil
	if len(results) == 0 {
		return errors.New("no answer")
	}
	return results.Error()
}

func work(worker int, bootstrap, group, topic string, workTime, holdTime time.Duration) {
	var answers ackResults
	client := connect(bootstrap, kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareAckCallback(answers.add))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Fprintln(os.Stderr, "poll:", err) })
		records := fetches.Records()
		if len(records) == 0 {
			continue
		}
		printDeliveries(worker, records)
		for _, record := range records {
			if action(record) == 'H' {
				time.Sleep(holdTime)
			}
			time.Sleep(workTime)
		}
		fmt.Println("says", worker, time.Now().UnixMicro())
		for _, record := range records {
			record.Ack(status(action(record)))
		}
		check(client.FlushAcks(context.Background()))
		if err := answers.take(); err != nil {
			fmt.Printf("failed %d %q\n", worker, err)
		} else {
			fmt.Println("stored", worker)
		}
	}
}

func printDeliveries(worker int, records []*kgo.Record) {
	now := time.Now().UnixMicro()
	var lines []byte
	for _, record := range records {
		due := "-"
		for _, header := range record.Headers {
			if header.Key == "due" {
				due = string(header.Value)
			}
		}
		lines = fmt.Appendf(lines, "got %d %d %d %d %c %s %s %s\n",
			worker, now, record.Offset, record.DeliveryCount(), action(record), record.Key, record.Value, due)
	}
	must(os.Stdout.Write(lines))
}

func action(record *kgo.Record) byte {
	return record.Value[min(int(record.DeliveryCount()), bytes.IndexByte(record.Value, ':'))-1]
}

func status(action byte) kgo.AckStatus {
	switch action {
	case 'R':
		return kgo.AckRelease
	case 'J':
		return kgo.AckReject
	default:
		return kgo.AckAccept
	}
}

// member is the only member of a consumer group. It commits in the background, and prints the lines of a worker for each record.
func member(bootstrap, group, topic string, workTime time.Duration) {
	client := connect(bootstrap, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
	for {
		fetches := client.PollRecords(context.Background(), 500)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Printf("got 0 %d %d 1 A %s %s -\n", time.Now().UnixMicro(), record.Offset, record.Key, record.Value)
			time.Sleep(workTime)
			fmt.Printf("says 0 %d\nstored 0\n", time.Now().UnixMicro())
		}
	}
}
