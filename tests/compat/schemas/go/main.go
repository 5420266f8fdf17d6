// The Go clients of `cargo xtask schemas`: the argument is `confluent` or `franz`. franz-go carries the bytes for both.
// tests/clients/src/schemas/job.rs defines the input and the output.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type job struct {
	Mode, Bootstrap, Registry, Descriptors string
	Topics                                 []topic
}

type topic struct {
	Name, Format, Message string
	Header                bool
	Schemas               []schema
	Values                []json.RawMessage
	Count                 int
	Records               [][]byte
}

// schema has its references as JSON, because each library has its own type for them.
type schema struct {
	Subject, Text string
	References    json.RawMessage
}

type answer struct {
	Records [][]byte          `json:"records,omitempty"`
	Values  []json.RawMessage `json:"values,omitempty"`
	Error   string            `json:"error,omitempty"`
	Status  int               `json:"status,omitempty"`
}

// library is a registry client with its serializers.
type library interface {
	register(topic) error
	serialize(topic, json.RawMessage) (*kgo.Record, error)
	deserialize(topic, *kgo.Record) (json.RawMessage, error)
	// status is the HTTP status if an answer of the registry caused the error, and otherwise 0.
	status(error) int
}

var (
	background     = context.Background()
	user, password = os.Getenv("COMPAT_USER"), os.Getenv("COMPAT_PASSWORD")
	authority      = os.Getenv("COMPAT_CA")
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func trust() *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(authority)))
	return config
}

// fetch returns the expected number of records from each topic.
func fetch(kafka *kgo.Client, topics []topic) map[string][]*kgo.Record {
	for _, t := range topics {
		kafka.AddConsumeTopics(t.Name)
	}
	records := map[string][]*kgo.Record{}
	for _, t := range topics {
		for len(records[t.Name]) < t.Count {
			fetches := kafka.PollFetches(background)
			check(fetches.Err())
			fetches.EachRecord(func(record *kgo.Record) { records[record.Topic] = append(records[record.Topic], record) })
		}
	}
	return records
}

func write(client library, kafka *kgo.Client, t topic) (written answer, err error) {
	if err := client.register(t); err != nil {
		return written, err
	}
	var records []*kgo.Record
	for _, value := range t.Values {
		record, err := client.serialize(t, value)
		if err != nil {
			return written, err
		}
		record.Topic = t.Name
		records = append(records, record)
		written.Records = append(written.Records, record.Value)
	}
	return written, kafka.ProduceSync(background, records...).FirstErr()
}

func decode(client library, t topic, records []*kgo.Record) (decoded answer, err error) {
	for _, record := range records {
		value, err := client.deserialize(t, record)
		if err != nil {
			return decoded, err
		}
		decoded.Values = append(decoded.Values, value)
	}
	return decoded, nil
}

// action is the function that answers for one topic.
func action(given job, client library, kafka *kgo.Client) func(topic) (answer, error) {
	switch given.Mode {
	case "write":
		return func(t topic) (answer, error) { return write(client, kafka, t) }
	case "read":
		fetched := fetch(kafka, given.Topics)
		return func(t topic) (answer, error) { return decode(client, t, fetched[t.Name]) }
	}
	return func(t topic) (answer, error) {
		var records []*kgo.Record
		for _, value := range t.Records {
			records = append(records, &kgo.Record{Value: value})
		}
		return decode(client, t, records)
	}
}

func main() {
	var given job
	check(json.NewDecoder(os.Stdin).Decode(&given))
	client := map[string]func(job) library{"confluent": newConfluent, "franz": newFranz}[os.Args[1]](given)
	kafka := must(kgo.NewClient(
		kgo.SeedBrokers(strings.Split(given.Bootstrap, ",")...),
		kgo.DialTLSConfig(trust()),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()),
		// kafkajs lacks the default, Snappy.
		kgo.ProducerBatchCompression(kgo.GzipCompression()),
	))
	defer kafka.Close()
	act := action(given, client, kafka)
	var answers []answer
	for _, t := range given.Topics {
		result, err := act(t)
		if err != nil {
			result = answer{Error: err.Error(), Status: client.status(err)}
		}
		answers = append(answers, result)
	}
	check(json.NewEncoder(os.Stdout).Encode(answers))
}
