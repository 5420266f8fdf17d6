"""confluent-kafka's part of `cargo xtask eos|chaos|failover|backup`: `transform|mix|send|watch|listen BOOTSTRAP PREFIX ID
PROCESS SEED FILE PROTOCOL [SETTING=VALUE...]`.

transform consumes, transforms and produces in transactions: one output for each input, in the partition of the
same number, whose key names the input; every tenth transaction is aborted on purpose. mix does sends and polls
at random, in and outside of transactions, assigned and subscribed. send writes a steady stream of inputs, watch reads
all topics along, listen reads the inputs in a group of its own. They run until SIGTERM; one that was fenced ends with 3,
one that cannot go on with 4.

The protocol is that of the groups; `default` leaves all settings as the library has them, but for those that are given,
and those without which a mode would mean something else. `every.ms` is the time between two inputs of send."""

import os
import random
import signal
import sys
import threading
import time
import traceback

import connection
from confluent_client import seek
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from eos_history import History, log_of, now

FENCED, BROKEN = 3, 4
# By protocol. With default settings a request to a silent machine is given up after a minute.
PATIENCE_S = {"default": 70}
# librdkafka's send_offsets_to_transaction may never come back after all nodes were gone (librdkafka#5511).
# The loader is never started again.
STUCK_S = {"default": 75, "load": 600}
MOST_POLLED = 20
MOST_WATCHED = 500
MIX_PARTITIONS = 4

FENCING = {
    KafkaError._FENCED,
    KafkaError.PRODUCER_FENCED,
    KafkaError.INVALID_PRODUCER_EPOCH,
    KafkaError.FENCED_INSTANCE_ID,
}
# The protocol defines these errors as retriable, but `Consumer.committed` does not mark them so.
COORDINATOR_CHANGED = {
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
}
RETRY_BACKOFF_S = 0.1


class Worker:
    def __init__(self, bootstrap, prefix, identity, process, seed, path, protocol, *given):
        self.bootstrap = bootstrap
        self.prefix = prefix
        self.identity = f"{prefix}-{identity}"
        self.random = random.Random(int(seed))
        self.history = History(path, int(process))
        self.protocol = protocol
        self.patience_s = PATIENCE_S.get(protocol, 60)
        self.given = dict(setting.split("=", 1) for setting in given)
        self.every_s = int(self.given.pop("every.ms", 50)) / 1000
        self.stopped = False
        self.idle_s = 0
        threading.Thread(target=self.watch, daemon=True).start()
        # An error that the library cannot go on from; not every call would tell.
        self.fatal = None
        signal.signal(signal.SIGTERM, self.stop)
        signal.signal(signal.SIGINT, self.stop)

    def stop(self, *_):
        self.stopped = True

    def watch(self):
        """Ends a worker that a call of the library does not come back to."""
        while self.idle_s < STUCK_S.get(self.protocol, 25):
            # Counted, not measured: a worker that was stopped for a while is not stuck.
            time.sleep(1)
            self.idle_s += 1
        print("no call came back", file=sys.stderr, flush=True)
        os._exit(BROKEN)

    def noticed(self, error):
        # After this error, librdkafka never fetches the assigned partitions (librdkafka#5586).
        is_stalled = error.str().startswith("Failed to fetch committed offset")
        if error.fatal() or error.code() == KafkaError._FATAL or is_stalled:
            self.fatal = error

    def settings(self, extra, quick=None):
        """Settings of a client; `quick` only helps a run with many kills to continue sooner."""
        quick = {"reconnect.backoff.max.ms": 500, **(quick or {})}
        return {
            "error_cb": self.noticed,
            **connection.librdkafka(self.bootstrap),
            **({} if self.protocol == "default" else quick),
            **extra,
            **self.given,
        }

    def transactional(self):
        own = {"transactional.id": self.identity}
        producer = Producer(self.settings(own, {"transaction.timeout.ms": 10_000}))
        self.patient(lambda: producer.init_transactions(10))
        return producer

    def consumer(self, group, isolation, extra):
        settings = {
            "group.id": group,
            "isolation.level": isolation,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            **extra,
        }
        quick = {"group.protocol": self.protocol}
        if self.protocol == "classic":
            quick["session.timeout.ms"] = 6000
            quick["heartbeat.interval.ms"] = 500
            quick["partition.assignment.strategy"] = "range"
        return Consumer(self.settings(settings, quick))

    def send(self, producer, topic, partition, key, **source):
        value = self.history.value()
        fields = {"log": log_of(topic, partition), "value": value}
        self.history.invoke("send", **fields, **source)

        def delivered(error, message):
            if error:
                self.history.info("send", **fields)
            else:
                # A broker may know that it has the record, and not where.
                offset = message.offset()
                known = {} if offset is None or offset < 0 else {"offset": offset}
                self.history.ok("send", **known, **fields)

        producer.produce(topic, partition=partition, key=key, value=str(value), on_delivery=delivered)

    def patient(self, call):
        return patient(call, self.patience_s)

    def begin(self, producer):
        self.idle_s = 0
        self.history.invoke("begin")
        producer.begin_transaction()
        self.history.ok("begin")

    def end(self, operation, call):
        """Commits or aborts; on a timeout again, until it is known."""
        self.history.invoke(operation)
        try:
            self.patient(call)
        except BaseException:
            self.history.info(operation)
            raise
        self.history.ok(operation)

    def send_offsets(self, producer, consumer, group, offsets):
        found = {log_of(at.topic, at.partition): at.offset for at in offsets}
        self.history.invoke("commit_offsets", group=group, offsets=found)
        try:
            # Not again after a timeout: librdkafka does not come back from the second call.
            producer.send_offsets_to_transaction(
                offsets, consumer.consumer_group_metadata(), self.patience_s
            )
        except BaseException:
            self.history.info("commit_offsets", group=group, offsets=found)
            raise
        self.history.ok("commit_offsets", group=group, offsets=found)

    def transaction(self, producer, body, commit):
        """Whether it was committed. What asks for an abort gets one, what asks for an end is raised."""
        self.begin(producer)
        try:
            body()
            # An abort that overtakes the first record of its transaction is a fatal error to librdkafka.
            producer.flush(self.patience_s)
            if commit:
                self.end("commit", lambda: producer.commit_transaction(10))
                return True
        except KafkaException as failure:
            error = failure.args[0]
            if error.fatal() or error.code() in FENCING:
                raise
            print(f"aborted: {error}", file=sys.stderr, flush=True)
        self.end("abort", lambda: producer.abort_transaction(10))
        # Tells what became of the records that were not sent any more.
        producer.poll(0)
        return False


def patient(call, patience_s=60):
    """Repeats what may fail while the broker is away."""
    end = time.monotonic() + patience_s
    while True:
        try:
            return call()
        except KafkaException as failure:
            error = failure.args[0]
            if not (error.retriable() or error.code() in COORDINATOR_CHANGED) or time.monotonic() > end:
                raise
            time.sleep(RETRY_BACKOFF_S)


class Batches:
    """Messages by the batch. A rebalance takes away what was not handled yet: it would come again."""

    def __init__(self, worker, consumer, isolation):
        self.worker = worker
        self.consumer = consumer
        self.isolation = isolation
        self.began = 0
        self.messages = []

    def subscribe(self, topic):
        self.consumer.subscribe(
            [topic], on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.revoked
        )

    def assigned(self, consumer, partitions):
        self.forget()
        logs = {log_of(at.topic, at.partition) for at in [*consumer.assignment(), *partitions]}
        self.worker.history.ok("rebalance", logs=sorted(logs))

    def revoked(self, *_):
        self.forget()

    def forget(self):
        self.worker.history.poll(self.began, self.isolation, self.messages)
        self.messages = []

    def poll(self, timeout_s):
        self.worker.idle_s = 0
        self.began, self.messages = now(), []
        message = self.consumer.poll(timeout_s)
        while message is not None:
            if message.error() is None:
                self.messages.append(message)
            else:
                print(f"consumer error: {message.error()}", file=sys.stderr, flush=True)
                self.worker.noticed(message.error())
            if len(self.messages) == MOST_POLLED:
                break
            message = self.consumer.poll(0)
        if self.worker.fatal:
            raise KafkaException(self.worker.fatal)
        messages = self.messages
        self.forget()
        return messages


def behind(messages):
    """The offsets to go on at."""
    return [
        TopicPartition(topic, partition, offset)
        for (topic, partition), offset in {
            (message.topic(), message.partition()): message.offset() + 1 for message in messages
        }.items()
    ]


def rewind(worker, consumer):
    """Goes back to what is committed: what was read since then comes again."""
    assigned = consumer.assignment()
    if not assigned:
        return
    for at in worker.patient(lambda: consumer.committed(assigned, timeout=10)):
        offset = max(at.offset, 0)
        worker.patient(lambda: seek(consumer, TopicPartition(at.topic, at.partition, offset)))
        worker.history.ok("seek", log=log_of(at.topic, at.partition), offset=offset)


def transform(worker):
    group, output = f"{worker.prefix}-confluent", f"{worker.prefix}-out-confluent"
    producer = worker.transactional()
    # A static member of the consumer protocol is not replaced before its session is over.
    static = {"group.instance.id": worker.identity} if worker.protocol == "classic" else {}
    consumer = worker.consumer(group, "read_committed", static)
    batches = Batches(worker, consumer, "read_committed")
    batches.subscribe(f"{worker.prefix}-in")
    while not worker.stopped:
        messages = batches.poll(0.1)
        producer.poll(0)
        if not messages:
            continue

        def body():
            for message in messages:
                at = log_of(message.topic(), message.partition())
                key = f"{message.partition()}:{message.offset()}:{message.value().decode()}"
                source = [at, message.offset()]
                worker.send(producer, output, message.partition(), key, source=source)
            worker.send_offsets(producer, consumer, group, behind(messages))

        if not worker.transaction(producer, body, worker.random.randrange(10) > 0):
            rewind(worker, consumer)
    consumer.close()


class Mix:
    def __init__(self, worker):
        self.worker = worker
        self.topic = f"{worker.prefix}-mix"
        self.group = f"{worker.prefix}-mixers"
        self.isolation = worker.random.choice(["read_committed", "read_uncommitted"])
        self.transactional = worker.transactional()
        self.plain = Producer(worker.settings({"enable.idempotence": True, "linger.ms": 0}))
        self.subscribed = False
        self.next = {}
        self.begin_anew()

    def begin_anew(self):
        """A consumer goes from assigned to subscribed, and back, as a new one: librdkafka may refuse it else."""
        self.consumer = self.worker.consumer(self.group, self.isolation, {})
        self.batches = Batches(self.worker, self.consumer, self.isolation)
        self.next.clear()

    def run(self):
        self.subscribe()
        while not self.worker.stopped:
            choice = self.worker.random.randrange(100)
            if choice < 5:
                self.subscribe()
            elif choice < 10:
                self.assign()
            elif choice < 25:
                self.send(self.plain)
                self.plain.flush()
            elif choice < 40:
                self.poll()
            else:
                self.worker.transaction(
                    self.transactional, self.mixed, self.worker.random.randrange(100) < 85
                )
        self.consumer.close()

    def mixed(self):
        read = []
        for _ in range(self.worker.random.randint(1, 4)):
            if self.worker.random.random() < 0.5:
                self.send(self.transactional)
            else:
                read += self.poll()
        if self.subscribed and read:
            self.worker.send_offsets(self.transactional, self.consumer, self.group, behind(read))

    def send(self, producer):
        self.worker.send(producer, self.topic, self.worker.random.randrange(MIX_PARTITIONS), None)

    def poll(self):
        messages = self.batches.poll(0.05)
        for message in messages:
            self.next[message.partition()] = message.offset() + 1
        return messages

    def subscribe(self):
        if self.subscribed:
            self.consumer.unsubscribe()
        else:
            self.consumer.close()
            self.begin_anew()
        self.worker.history.ok("subscribe", logs=[self.topic])
        self.batches.subscribe(self.topic)
        self.subscribed = True

    def assign(self):
        """Some partitions; each goes on where it was, or begins at the first record."""
        if self.subscribed:
            self.consumer.unsubscribe()
            self.consumer.close()
            self.begin_anew()
        self.subscribed = False
        always = self.worker.random.randrange(MIX_PARTITIONS)
        chosen = [p for p in range(MIX_PARTITIONS) if p == always or self.worker.random.random() < 0.5]
        self.next = {p: self.next.get(p, 0) for p in chosen}
        self.consumer.assign([TopicPartition(self.topic, p, self.next[p]) for p in chosen])
        self.worker.history.ok("assign", logs=[log_of(self.topic, p) for p in chosen])
        for p in chosen:
            self.worker.history.ok("seek", log=log_of(self.topic, p), offset=self.next[p])


def send(worker):
    """An input for each partition, again and again, whatever is under way; all of them must be acknowledged."""
    topic = f"{worker.prefix}-in"
    producer = Producer(worker.settings({"enable.idempotence": True}))
    found = worker.patient(lambda: producer.list_topics(topic, timeout=10))
    partitions = sorted(found.topics[topic].partitions)
    due = time.monotonic()
    while not worker.stopped:
        worker.idle_s = 0
        for partition in partitions:
            worker.send(producer, topic, partition, None)
        # Late once, it does not hurry afterwards.
        due = max(due + worker.every_s, time.monotonic())
        while (left := due - time.monotonic()) > 0:
            producer.poll(left)
    worker.idle_s = 0
    producer.flush()


def watch(worker):
    """Reads every topic from its first record on."""
    settings = worker.settings({"group.id": "unused", "enable.auto.commit": False})
    consumer = Consumer(settings)
    found = worker.patient(lambda: consumer.list_topics(timeout=10))
    logs = [
        TopicPartition(topic, partition, OFFSET_BEGINNING)
        for topic, about in sorted(found.topics.items())
        if topic.startswith(f"{worker.prefix}-")
        for partition in sorted(about.partitions)
    ]
    consumer.assign(logs)
    worker.history.ok("assign", logs=[log_of(at.topic, at.partition) for at in logs])
    while not worker.stopped:
        worker.idle_s = 0
        began = now()
        messages = [m for m in consumer.consume(MOST_WATCHED, 0.2) if not m.error()]
        worker.history.poll(began, settings.get("isolation.level", "read_committed"), messages)
    consumer.close()


def listen(worker: Worker) -> None:
    """Reads the inputs as the only member of a group, and commits its offsets."""
    consumer = worker.consumer(worker.identity, "read_committed", {"enable.auto.commit": True})
    batches = Batches(worker, consumer, "read_committed")
    batches.subscribe(f"{worker.prefix}-in")
    while not worker.stopped:
        batches.poll(0.2)
    consumer.close()


def main():
    mode, *arguments = sys.argv[1:]
    worker = Worker(*arguments)
    try:
        if mode == "mix":
            Mix(worker).run()
        else:
            {"transform": transform, "send": send, "watch": watch, "listen": listen}[mode](worker)
    except KafkaException as failure:
        traceback.print_exc()
        sys.exit(FENCED if failure.args[0].code() in FENCING else BROKEN)


if __name__ == "__main__":
    main()
