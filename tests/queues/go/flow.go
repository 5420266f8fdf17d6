// One producer and several workers on a queue, with the same code for each kind of server.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// maxUnfinished limits the records that were sent and have reached no worker. It keeps the backlog small at the highest rate.
const maxUnfinished = 5000

// leadIn is the time between the first record and the measurement. All workers join in it.
const leadIn = 2 * time.Second

// prefetch is the default max.poll.records of Kafka's clients.
const prefetch = 500

type queue interface {
	// send does not wait for the server's confirmation. A refusal ends the program.
	send(value []byte)
	// work runs one worker, which accepts each record after handle.
	work(handle func(value []byte))
	// close ends the workers, so that the next run gets all records.
	close()
}

// flow sends rate records a second, or with 0 as many as the workers take. It prints "begin", and after the window figures as JSON.
func flow(queue queue, workers, valueBytes, rate int, window time.Duration) {
	unfinished := make(chan struct{}, maxUnfinished)
	flowing := make(chan struct{})
	signalFlow := sync.OnceFunc(func() { close(flowing) })
	var lock sync.Mutex
	var latencies []time.Duration
	start := time.Now()
	for range workers {
		go queue.work(func(value []byte) {
			sent := time.Unix(0, int64(binary.BigEndian.Uint64(value)))
			// Records of an earlier run do not count.
			if sent.Before(start) {
				return
			}
			lock.Lock()
			latencies = append(latencies, time.Since(sent))
			lock.Unlock()
			select {
			case <-unfinished:
			default:
			}
			signalFlow()
		})
	}
	take := func() []time.Duration {
		lock.Lock()
		defer lock.Unlock()
		taken := latencies
		latencies = nil
		return taken
	}
	sending, stop := context.WithCancel(context.Background())
	var sender sync.WaitGroup
	sender.Go(func() { sendUntil(sending, queue, valueBytes, rate, unfinished) })
	<-flowing
	time.Sleep(leadIn)
	take()
	begin := time.Now()
	fmt.Println("begin")
	time.Sleep(window)
	printFlow(take(), time.Since(begin))
	stop()
	sender.Wait()
	for len(unfinished) > 0 {
		time.Sleep(10 * time.Millisecond)
	}
	queue.close()
}

// sendUntil sends random bytes after a time. At a fixed rate that is the planned time, so a stall of the sender counts as latency.
func sendUntil(sending context.Context, queue queue, valueBytes, rate int, unfinished chan<- struct{}) {
	filler := make([]byte, valueBytes)
	must(rand.Read(filler))
	for planned := time.Now(); sending.Err() == nil; {
		unfinished <- struct{}{}
		if rate == 0 {
			planned = time.Now()
		} else {
			planned = planned.Add(time.Second / time.Duration(rate))
			time.Sleep(time.Until(planned))
		}
		value := slices.Clone(filler)
		binary.BigEndian.PutUint64(value, uint64(planned.UnixNano()))
		queue.send(value)
	}
}

func printFlow(latencies []time.Duration, window time.Duration) {
	if len(latencies) == 0 {
		check(fmt.Errorf("no record in %v", window))
	}
	slices.Sort(latencies)
	millis := func(percent int) float64 { return latencies[len(latencies)*percent/100].Seconds() * 1000 }
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"records": len(latencies), "seconds": window.Seconds(), "p50_ms": millis(50), "p99_ms": millis(99),
	}))
}

// kafkaQueue is a topic and the share group of the same name.
type kafkaQueue struct {
	bootstrap, name string
	producer        *kgo.Client
	polling         context.Context
	stop            func()
	workers         sync.WaitGroup
}

func newKafkaQueue(bootstrap, name string) queue {
	producer := connect(bootstrap, kgo.DefaultProduceTopic(name), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	polling, stop := context.WithCancel(context.Background())
	return &kafkaQueue{bootstrap: bootstrap, name: name, producer: producer, polling: polling, stop: stop}
}

func (q *kafkaQueue) send(value []byte) {
	q.producer.Produce(context.Background(), kgo.SliceRecord(value), produced)
}

func (q *kafkaQueue) work(handle func([]byte)) {
	q.workers.Add(1)
	defer q.workers.Done()
	client := connect(q.bootstrap, kgo.ShareGroup(q.name), kgo.ConsumeTopics(q.name), failOnRefusal())
	defer client.Close()
	for q.polling.Err() == nil {
		for _, record := range poll(q.polling, client) {
			handle(record.Value)
			record.Ack(kgo.AckAccept)
		}
		// Otherwise acknowledgements can wait for a timer of one second, while their records use up the group's locks.
		check(client.FlushAcks(context.Background()))
	}
}

func (q *kafkaQueue) close() {
	q.stop()
	q.workers.Wait()
}

// quorumQueue is a quorum queue of RabbitMQ, with publisher confirms.
type quorumQueue struct {
	url, name string
	producer  *amqp.Channel
}

func newQuorumQueue(address, name string) queue {
	q := &quorumQueue{url: "amqp://" + address, name: name}
	q.producer = q.channel()
	must(q.producer.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": "quorum"}))
	check(q.producer.Confirm(false))
	confirmations := q.producer.NotifyPublish(make(chan amqp.Confirmation, maxUnfinished))
	go func() {
		for confirmation := range confirmations {
			if !confirmation.Ack {
				check(fmt.Errorf("message %d was refused", confirmation.DeliveryTag))
			}
		}
	}()
	return q
}

func (q *quorumQueue) channel() *amqp.Channel {
	return must(must(amqp.Dial(q.url)).Channel())
}

func (q *quorumQueue) send(value []byte) {
	check(q.producer.Publish("", q.name, false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: value}))
}

// work acknowledges all messages that have arrived with one frame, as a member of a share group does.
func (q *quorumQueue) work(handle func([]byte)) {
	channel := q.channel()
	check(channel.Qos(prefetch, 0, false))
	arrived := make(chan amqp.Delivery, prefetch)
	go func() {
		for delivery := range must(channel.Consume(q.name, "", false, false, false, false, nil)) {
			arrived <- delivery
		}
		check(fmt.Errorf("the server has closed a worker's channel"))
	}()
	for delivery := range arrived {
		handle(delivery.Body)
		if len(arrived) == 0 {
			check(delivery.Ack(true))
		}
	}
}

// close does nothing: RabbitMQ removes a worker when its connection ends.
func (q *quorumQueue) close() {}
