package main

import (
	"encoding/json"
	"errors"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/rest"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// confluent is Confluent's client.
type confluent struct {
	registry schemaregistry.Client
	types    *dynamicpb.Types
}

func newConfluent(given job) library {
	config := schemaregistry.NewConfigWithBasicAuthentication(given.Registry, user, password)
	config.SslCaLocation = authority
	return confluent{must(schemaregistry.NewClient(config)), messageTypes(given.Descriptors)}
}

// register leaves Protobuf to its serializer. The other serializers cannot register references.
func (c confluent) register(t topic) error {
	if t.Format == "PROTOBUF" {
		return nil
	}
	for _, given := range t.Schemas {
		info := schemaregistry.SchemaInfo{Schema: given.Text, SchemaType: t.Format}
		check(json.Unmarshal(given.References, &info.References))
		if _, err := c.registry.Register(given.Subject, info, false); err != nil {
			return err
		}
	}
	return nil
}

func (c confluent) serializer(t topic) (serde.Serializer, *serde.BaseSerializer) {
	switch t.Format {
	case "AVRO":
		config := avrov2.NewSerializerConfig()
		config.AutoRegisterSchemas, config.UseLatestVersion = false, true
		serializer := must(avrov2.NewSerializer(c.registry, serde.ValueSerde, config))
		return serializer, &serializer.BaseSerializer
	case "JSON":
		config := jsonschema.NewSerializerConfig()
		config.AutoRegisterSchemas, config.UseLatestVersion, config.EnableValidation = false, true, true
		serializer := must(jsonschema.NewSerializer(c.registry, serde.ValueSerde, config))
		return serializer, &serializer.BaseSerializer
	}
	serializer := must(protobuf.NewSerializer(c.registry, serde.ValueSerde, protobuf.NewSerializerConfig()))
	return serializer, &serializer.BaseSerializer
}

func (c confluent) serialize(t topic, value json.RawMessage) (*kgo.Record, error) {
	serializer, base := c.serializer(t)
	if t.Header {
		base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
	}
	headers, bytes, err := serializer.SerializeWithHeaders(t.Name, fromJSON(c.types, t, value))
	record := &kgo.Record{Value: bytes}
	for _, header := range headers {
		record.Headers = append(record.Headers, kgo.RecordHeader(header))
	}
	return record, err
}

func (c confluent) deserializer(t topic) serde.Deserializer {
	newOrder := func(_, _ string) (any, error) { return new(order), nil }
	switch t.Format {
	case "AVRO":
		deserializer := must(avrov2.NewDeserializer(c.registry, serde.ValueSerde, avrov2.NewDeserializerConfig()))
		deserializer.MessageFactory = newOrder
		return deserializer
	case "JSON":
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		deserializer := must(jsonschema.NewDeserializer(c.registry, serde.ValueSerde, config))
		deserializer.MessageFactory = newOrder
		return deserializer
	}
	deserializer := must(protobuf.NewDeserializer(c.registry, serde.ValueSerde, protobuf.NewDeserializerConfig()))
	// The name is the one that the record's index has in the registry's schema.
	deserializer.MessageFactory = func(_, name string) (any, error) {
		return must(c.types.FindMessageByName(protoreflect.FullName(name))).New().Interface(), nil
	}
	return deserializer
}

func (c confluent) deserialize(t topic, record *kgo.Record) (json.RawMessage, error) {
	var headers []kafka.Header
	for _, header := range record.Headers {
		headers = append(headers, kafka.Header(header))
	}
	value, err := c.deserializer(t).DeserializeWithHeaders(t.Name, headers, record.Value)
	if err != nil {
		return nil, err
	}
	return toJSON(value)
}

func (confluent) status(err error) int {
	if refusal, ok := errors.AsType[*rest.Error](err); ok {
		return refusal.Status
	}
	return 0
}
