"""Starts the image with the Kafka module of Testcontainers, and sends a record through it."""

import sys

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

with KafkaContainer(sys.argv[1]) as kafka:
    servers = {"bootstrap.servers": kafka.get_bootstrap_server()}
    producer = Producer(servers)
    producer.produce("orders", b"placed")
    assert producer.flush(60) == 0
    consumer = Consumer({**servers, "group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    print("received", consumer.poll(60).value().decode())
    consumer.close()
