"""A producer and a group member on one topic: `LIBRARY steady BOOTSTRAP TOPIC FIRST INTERVAL_MS BYTES`.

tests/clients/src/security/steady.rs defines arguments and output."""

import functools
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import confluent_kafka
import connection
import kafka
from confluent_kafka import KafkaError

MAX_UNACKNOWLEDGED = 32
STOPPED = threading.Event()

Callback = Callable[[object], None]


def emit(line: str) -> None:
    """Prints with a single write, so that lines of threads do not mix."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


@dataclass
class Load:
    bootstrap: str
    topic: str
    first: int
    interval_ms: int
    size_bytes: int

    def records(self) -> Iterator[tuple[bytes, bytes, Callback]]:
        """Yields key and value of each record when it is due, and the callback for its error or None."""
        window = threading.Semaphore(MAX_UNACKNOWLEDGED)

        def done(number: int, sent: float, error: object) -> None:
            latency_ms = round((time.monotonic() - sent) * 1000)
            emit(f"acked {number} {latency_ms}" if error is None else f"error {error!r}")
            window.release()

        for number in itertools.count(self.first):
            window.acquire()
            key = str(number).encode()
            yield key, key.ljust(self.size_bytes), functools.partial(done, number, time.monotonic())
            if STOPPED.wait(self.interval_ms / 1000):
                return


class Librdkafka:
    def __init__(self, load: Load) -> None:
        self.load = load

    def settings(self, api: str) -> dict[str, Any]:
        def on_error(error: KafkaError) -> None:
            # The library reports each lost connection, and reconnects.
            if error.code() not in (KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN):
                emit(f"error {error!r}")

        return connection.librdkafka(self.load.bootstrap) | {
            "error_cb": on_error,
            "throttle_cb": lambda event: emit(f"throttled {api} {round(event.throttle_time * 1000)}"),
        }

    def produce(self) -> None:
        producer = confluent_kafka.Producer(self.settings("produce") | {"acks": "all", "enable.idempotence": True})

        def send() -> None:
            for key, value, done in self.load.records():
                producer.produce(self.load.topic, value, key, on_delivery=lambda error, _, done=done: done(error))

        sender = start(send)
        while sender.is_alive():
            producer.poll(0.2)
        producer.flush()

    def consume(self) -> None:
        settings = {
            "group.id": self.load.topic,
            "auto.offset.reset": "earliest",
            "session.timeout.ms": 20_000,
            "fetch.wait.max.ms": 500 + self.load.interval_ms,
            "max.partition.fetch.bytes": 65_536,
        }
        consumer = confluent_kafka.Consumer(self.settings("fetch") | settings)
        consumer.subscribe([self.load.topic], on_assign=lambda *_: emit("assigned"))
        while not STOPPED.is_set():
            if (record := consumer.poll(0.2)) is not None:
                emit(f"error {record.error()!r}" if record.error() else f"read {record.key().decode()}")
        consumer.close()


class KafkaPython(kafka.ConsumerRebalanceListener):
    def __init__(self, load: Load, **settings: Any) -> None:
        self.load = load
        self.settings = connection.plain_python(load.bootstrap) | settings

    def produce(self) -> None:
        producer = kafka.KafkaProducer(**self.settings, acks="all", enable_idempotence=True)
        for key, value, done in self.load.records():
            producer.send(self.load.topic, value, key).add_callback(lambda _, done=done: done(None)).add_errback(done)
        producer.flush()
        producer.close()

    def consume(self) -> None:
        consumer = kafka.KafkaConsumer(**self.settings, group_id=self.load.topic, auto_offset_reset="earliest")
        consumer.subscribe([self.load.topic], listener=self)
        while not STOPPED.is_set():
            for record in itertools.chain(*consumer.poll(1000).values()):
                emit(f"read {record.key.decode()}")
        consumer.close()

    def on_partitions_assigned(self, assigned: object) -> None:
        emit("assigned")

    def on_partitions_revoked(self, revoked: object) -> None:
        pass


LIBRARIES = {
    "librdkafka": Librdkafka,
    "kafka-python": KafkaPython,
    # The protocol of Kafka 2.1 has no second login on a connection.
    "old-protocol": functools.partial(KafkaPython, api_version=(2, 1)),
}


def start(task: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=task)
    thread.start()
    return thread


def main() -> None:
    library, _, bootstrap, topic, *numbers = sys.argv[1:]
    client = LIBRARIES[library](Load(bootstrap, topic, *map(int, numbers)))
    threading.excepthook = lambda failed: emit(f"error {failed.exc_value!r}")
    threads = [start(client.produce), start(client.consume)]
    sys.stdin.read()
    STOPPED.set()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main()
