"""Usage: python orders.py produce|consume TOPIC"""

import os
import sys
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

connection: dict[str, Any] = {"bootstrap.servers": os.environ.get("KAFKA_BOOTSTRAP", "127.0.0.1:9092")}
if "KAFKA_USER" in os.environ:
    connection |= {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": os.environ["KAFKA_CA"],
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": os.environ["KAFKA_USER"],
        "sasl.password": os.environ["KAFKA_PASSWORD"],
    }


def check(error: KafkaError | None, _record: Message) -> None:
    if error:
        raise KafkaException(error)


def produce(topic: str) -> None:
    # murmur2_random puts a key into the same partition as the other clients do.
    producer = Producer(connection | {"enable.idempotence": True, "partitioner": "murmur2_random"})
    for number in range(1, 4):
        producer.produce(topic, key=f"customer-{number}", value=f"order {number}", on_delivery=check)
    producer.flush()


def consume(topic: str) -> None:
    consumer = Consumer(connection | {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([topic])
    try:
        while True:
            if (record := consumer.poll(1)) is None:
                continue
            check(record.error(), record)
            print((record.key() or b"").decode(), (record.value() or b"").decode(), flush=True)
            consumer.commit(message=record, asynchronous=False)
    except KeyboardInterrupt:
        pass
    finally:
        consumer.close()


{"produce": produce, "consume": consume}[sys.argv[1]](sys.argv[2])
