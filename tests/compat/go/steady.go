package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const maxUnacknowledged = 32

// steady is a producer and a group member on one topic. tests/clients/src/security/steady.rs defines arguments and output.
type steady struct {
	bootstrap, topic             string
	first, intervalMs, sizeBytes int
}

func runSteady(arguments []string) error {
	s := steady{bootstrap: arguments[0], topic: arguments[1]}
	if _, err := fmt.Sscan(strings.Join(arguments[2:], " "), &s.first, &s.intervalMs, &s.sizeBytes); err != nil {
		return err
	}
	running, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- s.produce(running) }()
	go func() { ended <- s.consume(running) }()
	_, err := io.Copy(io.Discard, os.Stdin)
	stop()
	return errors.Join(err, <-ended, <-ended)
}

func (s steady) produce(running context.Context) error {
	client, err := kgo.NewClient(connected(s.bootstrap, kgo.WithHooks(throttleOf("produce")), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.MaxBufferedRecords(maxUnacknowledged), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for number := s.first; running.Err() == nil; number++ {
		key, sent := strconv.Itoa(number), time.Now()
		record := &kgo.Record{Topic: s.topic, Key: []byte(key), Value: fmt.Appendf(nil, "%-*s", s.sizeBytes, key)}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
			if err != nil {
				fmt.Println("error", err)
				return
			}
			fmt.Println("acked", key, time.Since(sent).Milliseconds())
		})
		time.Sleep(time.Duration(s.intervalMs) * time.Millisecond)
	}
	return client.Flush(context.Background())
}

func (s steady) consume(running context.Context) error {
	client, err := kgo.NewClient(connected(s.bootstrap, kgo.WithHooks(throttleOf("fetch")),
		kgo.ConsumerGroup(s.topic), kgo.ConsumeTopics(s.topic), kgo.SessionTimeout(20*time.Second),
		kgo.FetchMaxWait(time.Duration(500+s.intervalMs)*time.Millisecond), kgo.FetchMaxPartitionBytes(65_536),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { fmt.Println("assigned") }))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for running.Err() == nil {
		fetches := client.PollFetches(running)
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println("read", string(record.Key)) })
		fetches.EachError(func(_ string, _ int32, err error) {
			if !errors.Is(err, context.Canceled) {
				fmt.Println("error", err)
			}
		})
	}
	return nil
}

// throttleOf prints the throttle times of a client under the name of an API.
type throttleOf string

// OnBrokerThrottle is called by the library for each answer with a throttle time.
func (api throttleOf) OnBrokerThrottle(_ kgo.BrokerMetadata, pause time.Duration, _ bool) {
	fmt.Println("throttled", api, pause.Milliseconds())
}
