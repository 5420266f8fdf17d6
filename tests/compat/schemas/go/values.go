package main

import (
	"encoding/json"
	"os"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// order is the value of Avro and JSON records.
type order struct {
	Item  string `avro:"item" json:"item"`
	Price struct {
		Cents    int    `avro:"cents" json:"cents"`
		Currency string `avro:"currency" json:"currency"`
	} `avro:"price" json:"price"`
	Tags []string `avro:"tags" json:"tags"`
}

// messageTypes reads the output of protoc. An application would have generated code instead.
func messageTypes(file string) *dynamicpb.Types {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile(file)), &set))
	return dynamicpb.NewTypes(must(protodesc.NewFiles(&set)))
}

// fromJSON returns a Protobuf message or an *order, as the topic's format needs it.
func fromJSON(types *dynamicpb.Types, t topic, text json.RawMessage) any {
	if t.Format == "PROTOBUF" {
		message := must(types.FindMessageByName(protoreflect.FullName(t.Message))).New().Interface()
		check(protojson.Unmarshal(text, message))
		return message
	}
	value := new(order)
	check(json.Unmarshal(text, value))
	return value
}

func toJSON(value any) (json.RawMessage, error) {
	if message, ok := value.(proto.Message); ok {
		return protojson.Marshal(message)
	}
	return json.Marshal(value)
}
