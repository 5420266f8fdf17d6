// Writes a backlog, and works it off as fast as possible.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const keys = 1000

// javaBatchBytes is the default batch.size of Java's producer.
const javaBatchBytes = 16 << 10

func produced(_ *kgo.Record, err error) { check(err) }

// fill writes records with random keys, in batches with lz4. The plan of each record is to accept it.
func fill(bootstrap, topic string, count, valueBytes int) {
	client := connect(bootstrap, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchMaxBytes(javaBatchBytes),
		kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	random := rand.New(rand.NewPCG(1, 1))
	for range count {
		value := []byte("A:")
		for len(value) < valueBytes {
			value = fmt.Appendf(value, `"field":%d,`, random.Uint32())
		}
		key := fmt.Appendf(nil, "key-%d", random.IntN(keys))
		client.Produce(context.Background(), kgo.KeySliceRecord(key, value[:valueBytes]), produced)
	}
	check(client.Flush(context.Background()))
}

// traffic counts the bytes of all answers.
type traffic struct{ bytes atomic.Int64 }

func (t *traffic) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, bytesRead int, _, _ time.Duration, _ error) {
	t.bytes.Add(int64(bytesRead))
}

// drain accepts count records, and prints figures as JSON. The time runs from the first record to the last acknowledgement.
func drain(bootstrap, group, topic string, workers, count int) {
	var answers traffic
	var records, recordBytes atomic.Int64
	begin := sync.OnceValue(time.Now)
	polling, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for range workers {
		client := connect(bootstrap, kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.WithHooks(&answers), failOnRefusal())
		running.Go(func() {
			for polling.Err() == nil {
				batch := poll(polling, client)
				for _, record := range batch {
					begin()
					recordBytes.Add(int64(len(record.Key) + len(record.Value)))
					record.Ack(kgo.AckAccept)
				}
				check(client.FlushAcks(context.Background()))
				if records.Add(int64(len(batch))) >= int64(count) {
					stop()
				}
			}
		})
	}
	running.Wait()
	stop()
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"records": records.Load(), "seconds": time.Since(begin()).Seconds(),
		"record_bytes": recordBytes.Load(), "answer_bytes": answers.bytes.Load(),
	}))
}

func failOnRefusal() kgo.Opt {
	return kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) })
}

// poll ends the program at an error, unless the context has ended.
func poll(polling context.Context, client *kgo.Client) []*kgo.Record {
	fetches := client.PollFetches(polling)
	if polling.Err() == nil {
		check(fetches.Err())
	}
	return fetches.Records()
}
