package main

import (
	"context"
	"fmt"
	"time"

	kafkago "github.com/segmentio/kafka-go"
)

const followWait = 500 * time.Millisecond

// follow prints the values in both partitions of a topic, from their beginning, until the program is killed.
func follow(client adapter, topic string) error {
	reader, err := client.reader(topic, []int32{0, 1}, 0, "none", followWait)
	for err == nil {
		var records []record
		records, err = reader.read(followWait)
		for _, one := range records {
			fmt.Println("record", one.partition, string(one.value))
		}
	}
	return err
}

// followWithKafkaGo does the same as a member of a group. It prints "end" when a connection has read to the end of each partition.
func followWithKafkaGo(bootstrap, topic string) error {
	for partition := range 2 {
		if err := readToEndWithKafkaGo(bootstrap, topic, partition); err != nil {
			return err
		}
	}
	fmt.Println("end")
	group := fmt.Sprint("kafka-go-", time.Now().UnixNano())
	reader := kafkago.NewReader(kafkago.ReaderConfig{
		Brokers: []string{bootstrap}, GroupID: group, Topic: topic, MaxWait: followWait, IsolationLevel: kafkago.ReadCommitted,
	})
	for {
		message, err := reader.ReadMessage(context.Background())
		if err != nil {
			return err
		}
		fmt.Println("record", message.Partition, string(message.Value))
	}
}

func readToEndWithKafkaGo(bootstrap, topic string, partition int) error {
	conn, err := kafkago.DialLeader(context.Background(), "tcp", bootstrap, topic, partition)
	if err != nil {
		return err
	}
	defer conn.Close()
	end, err := conn.ReadLastOffset()
	if err != nil {
		return err
	}
	for offset := int64(0); offset < end; {
		if err := conn.SetReadDeadline(time.Now().Add(3 * time.Second)); err != nil {
			return err
		}
		batch := conn.ReadBatch(1, 1<<20)
		for err = nil; err == nil; {
			_, err = batch.ReadMessage()
		}
		if batch.Offset() < offset {
			return fmt.Errorf("partition %d went back from offset %d to %d", partition, offset, batch.Offset())
		}
		offset = batch.Offset()
		// The next read reports a broken connection, and a timeout is no failure.
		_ = batch.Close()
	}
	return nil
}
