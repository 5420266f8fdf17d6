package main

import (
	"encoding/json"
	"errors"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/santhosh-tekuri/jsonschema/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

// franz is the registry client of franz-go. It writes and reads the prefix, and leaves the formats to other libraries.
// They get their schemas from the registry.
type franz struct {
	registry *sr.Client
	types    *dynamicpb.Types
	// ids has the id of each topic's schema after its registration.
	ids map[string]int
}

// source is the text of a schema with the name by which others import it.
type source struct{ name, text string }

var (
	prefix      sr.ConfluentHeader
	schemaTypes = map[string]sr.SchemaType{"AVRO": sr.TypeAvro, "PROTOBUF": sr.TypeProtobuf, "JSON": sr.TypeJSON}
)

const rootName = "root"

func newFranz(given job) library {
	registry := must(sr.NewClient(sr.URLs(given.Registry), sr.DialTLSConfig(trust()), sr.BasicAuth(user, password)))
	return franz{registry, messageTypes(given.Descriptors), map[string]int{}}
}

func (f franz) register(t topic) error {
	for _, given := range t.Schemas {
		schema := sr.Schema{Schema: given.Text, Type: schemaTypes[t.Format]}
		check(json.Unmarshal(given.References, &schema.References))
		created, err := f.registry.CreateSchema(background, given.Subject, schema)
		if err != nil {
			return err
		}
		f.ids[t.Name] = created.ID
	}
	return nil
}

// sources returns the imports of a schema, each before its users, and then the schema itself.
func (f franz) sources(name string, schema sr.Schema) (all []source) {
	for _, reference := range schema.References {
		imported := must(f.registry.SchemaByVersion(background, reference.Subject, reference.Version))
		all = append(all, f.sources(reference.Name, imported.Schema)...)
	}
	return append(all, source{name, schema.Schema})
}

func (f franz) serialize(t topic, text json.RawMessage) (*kgo.Record, error) {
	id, value := f.ids[t.Name], fromJSON(f.types, t, text)
	encode, index := json.Marshal, []int(nil)
	switch t.Format {
	case "AVRO":
		schema := parseAvro(f.sources(rootName, must(f.registry.SchemaByID(background, id))))
		encode = func(value any) ([]byte, error) { return avro.Marshal(schema, value) }
	case "PROTOBUF":
		index = []int{value.(proto.Message).ProtoReflect().Descriptor().Index()}
		encode = func(value any) ([]byte, error) { return proto.Marshal(value.(proto.Message)) }
	}
	bytes, err := sr.Encode(value, &prefix, id, index, encode)
	return &kgo.Record{Value: bytes}, err
}

func (f franz) deserialize(_ topic, record *kgo.Record) (json.RawMessage, error) {
	id, payload, err := prefix.DecodeID(record.Value)
	if err != nil {
		return nil, err
	}
	schema, err := f.registry.SchemaByID(background, id)
	if err != nil {
		return nil, err
	}
	decode := map[sr.SchemaType]func([]source, []byte) (any, error){
		sr.TypeAvro: decodeAvro, sr.TypeProtobuf: decodeProtobuf, sr.TypeJSON: decodeJSON,
	}[schema.Type]
	value, err := decode(f.sources(rootName, schema), payload)
	if err != nil {
		return nil, err
	}
	return toJSON(value)
}

func (franz) status(err error) int {
	if refusal, ok := errors.AsType[*sr.ResponseError](err); ok {
		return refusal.StatusCode
	}
	return 0
}

func parseAvro(sources []source) (last avro.Schema) {
	var names avro.SchemaCache
	for _, one := range sources {
		last = must(avro.ParseWithCache(one.text, "", &names))
	}
	return last
}

func decodeAvro(sources []source, payload []byte) (value any, err error) {
	err = avro.Unmarshal(parseAvro(sources), payload, &value)
	return value, err
}

func decodeProtobuf(sources []source, payload []byte) (any, error) {
	index, payload, err := prefix.DecodeIndex(payload, 1)
	if err != nil {
		return nil, err
	}
	texts := map[string]string{}
	for _, one := range sources {
		texts[one.name] = one.text
	}
	resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}
	message := dynamicpb.NewMessage(must(compiler.Compile(background, rootName))[0].Messages().Get(index[0]))
	return message, proto.Unmarshal(payload, message)
}

func decodeJSON(sources []source, payload []byte) (value any, err error) {
	compiler := jsonschema.NewCompiler()
	for _, one := range sources {
		check(compiler.AddResource(one.name, strings.NewReader(one.text)))
	}
	if err := json.Unmarshal(payload, &value); err != nil {
		return nil, err
	}
	return value, must(compiler.Compile(rootName)).Validate(value)
}
