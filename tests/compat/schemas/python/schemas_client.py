"""Confluent's Python client in `cargo xtask schemas`. tests/clients/src/schemas/job.rs defines the input and the output."""

import base64
import json
import sys
from collections.abc import Callable
from os import environ
from typing import Any

import order_pb2
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from connection import librdkafka
from google.protobuf import json_format

Json = dict[str, Any]
Record = tuple[bytes | None, Any]
"""A value and its headers."""


def message_class(topic: Json) -> Any:
    return getattr(order_pb2, topic["message"].removeprefix("shop."))


def serializer(registry: SchemaRegistryClient, topic: Json) -> Callable[[Json, SerializationContext], Any]:
    """The serializer registers the topic's schema. Only the one for Protobuf also registers the references."""
    settings = {"schema.id.serializer": header_schema_id_serializer} if topic["header"] else {}
    if topic["format"] == "PROTOBUF":
        serialize = ProtobufSerializer(message_class(topic), registry, settings)
        return lambda value, context: serialize(json_format.ParseDict(value, message_class(topic)()), context)
    *imports, own = (
        Schema(given["text"], topic["format"], [SchemaReference(**reference) for reference in given["references"]])
        for given in topic["schemas"]
    )
    for given, schema in zip(topic["schemas"], imports):
        registry.register_schema(given["subject"], schema)
    if topic["format"] == "AVRO":
        return AvroSerializer(registry, own, conf=settings)
    return JSONSerializer(own, registry, conf=settings)


def deserializer(registry: SchemaRegistryClient, topic: Json) -> Callable[[bytes | None, SerializationContext], Any]:
    if topic["format"] == "PROTOBUF":
        deserialize = ProtobufDeserializer(message_class(topic), {}, registry)
        return lambda value, context: json_format.MessageToDict(deserialize(value, context))
    if topic["format"] == "AVRO":
        return AvroDeserializer(registry)
    return JSONDeserializer(None, schema_registry_client=registry)


def send_batch(producer: Producer, topic: str, records: list[Record]) -> list[str | None]:
    """Returns the error of each record, as its delivery report has it."""
    errors: dict[int, str | None] = {}
    for index, (value, headers) in enumerate(records):

        def report(error: KafkaError | None, _message: Message, index: int = index) -> None:
            errors[index] = None if error is None else f"{error.name()}: {error.str()}"

        producer.produce(topic, value, partition=0, headers=headers, on_delivery=report)
    producer.flush()
    return [errors[index] for index in range(len(records))]


def fetch(job: Json) -> dict[str | None, list[Record]]:
    """The expected number of records from each topic."""
    consumer = Consumer(librdkafka(job["bootstrap"]) | {"group.id": job["group"], "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic["name"], 0, OFFSET_BEGINNING) for topic in job["topics"]])
    records: dict[str | None, list[Record]] = {topic["name"]: [] for topic in job["topics"]}
    while any(len(records[topic["name"]]) < topic["count"] for topic in job["topics"]):
        if (message := consumer.poll(1)) is None:
            continue
        if message.error():
            raise KafkaException(message.error())
        records[message.topic()].append((message.value(), message.headers()))
    consumer.close()
    return records


def given_records(topic: Json) -> list[Record]:
    return [(None if text is None else base64.b64decode(text), None) for text in topic["records"]]


def write(registry: SchemaRegistryClient, producer: Producer, topic: Json) -> Json:
    serialize = serializer(registry, topic)
    records = []
    for value in topic["values"]:
        context = SerializationContext(topic["name"], MessageField.VALUE, headers=[])
        records.append((serialize(value, context), context.headers))
    errors = send_batch(producer, topic["name"], records)
    if any(errors):
        raise KafkaException(errors)
    return {"records": [base64.b64encode(value).decode() for value, _ in records]}


def decode(registry: SchemaRegistryClient, topic: Json, records: list[Record]) -> Json:
    deserialize = deserializer(registry, topic)
    return {"values": [deserialize(value, SerializationContext(topic["name"], MessageField.VALUE, headers)) for value, headers in records]}


def action(job: Json) -> Callable[[Json], Json]:
    """The function that answers for one topic."""
    login = f"{environ['COMPAT_USER']}:{environ['COMPAT_PASSWORD']}"
    registry = SchemaRegistryClient({"url": job["registry"], "ssl.ca.location": environ["COMPAT_CA"], "basic.auth.user.info": login})
    if job["mode"] == "read":
        fetched = fetch(job)
        return lambda topic: decode(registry, topic, fetched[topic["name"]])
    if job["mode"] == "decode":
        return lambda topic: decode(registry, topic, given_records(topic))
    # Only `flush` ends a batch.
    producer = Producer(librdkafka(job["bootstrap"]) | {"linger.ms": 60_000})
    if job["mode"] == "write":
        return lambda topic: write(registry, producer, topic)
    return lambda topic: {"deliveries": send_batch(producer, topic["name"], given_records(topic))}


def answer(act: Callable[[Json], Json], topic: Json) -> Json:
    try:
        return act(topic)
    except SchemaRegistryError as error:
        return {"error": str(error), "status": error.http_status_code}
    except Exception as error:
        return {"error": repr(error)}


def main() -> None:
    job = json.load(sys.stdin)
    act = action(job)
    print(json.dumps([answer(act, topic) for topic in job["topics"]]))


if __name__ == "__main__":
    main()
