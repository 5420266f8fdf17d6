"""The librdkafka clients of `cargo xtask bench`.

Reads commands from the standard input, with tabs between their words, and responds to each with one line. Any error ends the program.

    everyday BOOTSTRAP TOPIC                 starts two producers and two consumer groups
    sequential BOOTSTRAP TOPIC PARTITIONS    starts one producer, and a consumer of that many partitions, if any
    run RECORDS_PER_SECOND SECONDS           prints the results as JSON; `sequential` ignores the rate
    close
"""

import json
import os
import struct
import sys
import threading
import time
import traceback
import uuid

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

RECORD_BYTES = 200
KEYS = 50_000
PRODUCERS = 2
GROUPS = 2
POLL_S = 0.1
TIMEOUT_S = 120
# A value begins with the time at which it was due, so that a stall counts as latency.
DUE = struct.Struct("d")
PADDING = os.urandom(RECORD_BYTES - DUE.size)


def value_due_at(due):
    return DUE.pack(due) + PADDING


def latency_of(message):
    if message.error():
        raise KafkaException(message.error())
    return time.monotonic() - DUE.unpack_from(message.value())[0]


def check_delivery(error, _message):
    if error:
        raise KafkaException(error)


def wait_for(subject, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {subject}")
        time.sleep(0.001)


def flush(producer):
    if producer.flush(TIMEOUT_S):
        raise TimeoutError("timed out waiting for acknowledgements")


def new_consumer(bootstrap, settings=None):
    return Consumer({"bootstrap.servers": bootstrap, "group.id": f"bench-{uuid.uuid4()}", **(settings or {})})


def at_end(consumer, topic, partitions):
    """The end offsets. Without them, a consumer would skip the records that arrive before it has looked up its position."""
    ends = (consumer.get_watermark_offsets(TopicPartition(topic, index), TIMEOUT_S)[1] for index in partitions)
    return [TopicPartition(topic, index, end) for index, end in zip(partitions, ends)]


def results(records, seconds, latencies):
    latencies = sorted(latencies)
    last = len(latencies) - 1
    places = {"p50": last // 2, "p99": last - last // 100, "p99_9": last - last // 1000}
    latency_us = {name: latencies[place] * 1e6 for name, place in places.items()}
    return json.dumps({"records": records, "bytes": records * RECORD_BYTES, "seconds": seconds, "latency_us": latency_us})


class Group(threading.Thread):
    """A new consumer group with one member."""

    def __init__(self, bootstrap, topic):
        super().__init__(daemon=True)
        self.topic = topic
        self.consumer = new_consumer(bootstrap)
        self.is_ready = False
        self.is_closing = False
        self.latencies = []

    def assigned(self, consumer, partitions):
        consumer.assign(at_end(consumer, self.topic, [one.partition for one in partitions]))
        self.is_ready = True

    def run(self):
        self.consumer.subscribe([self.topic], on_assign=self.assigned)
        while not self.is_closing:
            if (message := self.consumer.poll(POLL_S)) is not None:
                self.latencies.append(latency_of(message))
        self.consumer.close()


class Everyday:
    """Producers at a fixed rate and consumer groups, with default settings. Latency ends when a consumer receives the record."""

    def __init__(self, bootstrap, topic):
        self.topic = topic
        self.groups = [Group(bootstrap, topic) for _ in range(GROUPS)]
        for group in self.groups:
            group.start()
        self.producers = [Producer({"bootstrap.servers": bootstrap, "on_delivery": check_delivery}) for _ in range(PRODUCERS)]
        wait_for("the groups to get their partitions", lambda: all(group.is_ready for group in self.groups))

    def run(self, rate, seconds):
        for group in self.groups:
            group.latencies = []
        began, sent = time.monotonic(), 0
        while sent < rate * seconds and time.monotonic() < began + seconds:
            due = began + sent / rate
            time.sleep(max(0, due - time.monotonic()))
            producer = self.producers[sent % PRODUCERS]
            producer.produce(self.topic, value_due_at(due), str(sent % KEYS))
            producer.poll(0)
            sent += 1
        for producer in self.producers:
            flush(producer)
        wait_for("each group to have each record once", lambda: all(len(group.latencies) == sent for group in self.groups))
        elapsed = max(seconds, time.monotonic() - began)
        return results(sent, elapsed, [latency for group in self.groups for latency in group.latencies])

    def close(self):
        for group in self.groups:
            group.is_closing = True
        for group in self.groups:
            group.join()


class Sequential:
    """Sends a record to partition 0 only after the previous one was acknowledged and, with a consumer, received.

    Each record therefore costs one produce request and one fetch request."""

    def __init__(self, bootstrap, topic, partitions):
        self.topic = topic
        self.producer = Producer({"bootstrap.servers": bootstrap, "on_delivery": check_delivery, "linger.ms": 0})
        self.consumer = None
        if partitions:
            self.consumer = new_consumer(bootstrap, {"enable.auto.commit": False})
            self.consumer.assign(at_end(self.consumer, topic, range(partitions)))

    def exchange(self):
        """Sends one record, and returns its latency."""
        due = time.monotonic()
        self.producer.produce(self.topic, value_due_at(due), partition=0)
        # flush() can sleep after the acknowledgement; poll() returns with it.
        if not self.producer.poll(TIMEOUT_S):
            raise TimeoutError("timed out waiting for an acknowledgement")
        if self.consumer is None:
            return time.monotonic() - due
        if (message := self.consumer.poll(TIMEOUT_S)) is None:
            raise TimeoutError("timed out waiting for the consumer to receive a record")
        return latency_of(message)

    def run(self, _rate, seconds):
        began, latencies = time.monotonic(), []
        while time.monotonic() < began + seconds:
            latencies.append(self.exchange())
        return results(len(latencies), time.monotonic() - began, latencies)

    def close(self):
        if self.consumer is not None:
            self.consumer.close()


def exit_on(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    threading.excepthook = exit_on
    clients = None
    for line in sys.stdin:
        response = "done"
        match line.rstrip("\n").split("\t"):
            case ["everyday", bootstrap, topic]:
                clients = Everyday(bootstrap, topic)
            case ["sequential", bootstrap, topic, partitions]:
                clients = Sequential(bootstrap, topic, int(partitions))
            case ["run", rate, seconds]:
                response = clients.run(int(rate), int(seconds))
            case ["close"]:
                clients.close()
            case _:
                raise ValueError(f"unknown command: {line}")
        print(response, flush=True)


if __name__ == "__main__":
    main()
