"""Members of a share group with librdkafka, one in each thread: work BOOTSTRAP GROUP TOPIC WORKERS WORK_MS HOLD_MS.

tests/clients/src/queues/workers.rs describes their plans and lines.
"""

import os
import sys
import threading
import time
import traceback

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer

TYPES = {"R": AcknowledgeType.RELEASE, "J": AcknowledgeType.REJECT}


def write(lines: str) -> None:
    os.write(sys.stdout.fileno(), lines.encode())


def now_micros() -> int:
    return time.time_ns() // 1000


def action(record: Message) -> str:
    plan = record.value().decode().partition(":")[0]
    return plan[min(record.delivery_count(), len(plan)) - 1]


def describe(record: Message) -> str:
    due = dict(record.headers() or []).get("due", b"-")
    content = b" ".join([record.key(), record.value(), due]).decode()
    return f"{record.offset()} {record.delivery_count()} {action(record)} {content}"


def process(worker: int, consumer: ShareConsumer, records: list[Message], work_ms: int, hold_ms: int) -> None:
    prefix = f"got {worker} {now_micros()}"
    write("".join(f"{prefix} {describe(record)}\n" for record in records))
    for record in records:
        time.sleep((hold_ms if action(record) == "H" else work_ms) / 1000)
    write(f"says {worker} {now_micros()}\n")
    for record in records:
        consumer.acknowledge(record, TYPES.get(action(record), AcknowledgeType.ACCEPT))
    results = list(consumer.commit_sync().values())
    is_stored = results and all(result is None for result in results)
    write(f"stored {worker}\n" if is_stored else f"failed {worker} {results}\n")


def work(worker: int, bootstrap: str, group: str, topic: str, work_ms: int, hold_ms: int) -> None:
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
    consumer.subscribe([topic])
    while True:
        try:
            records = list(consumer.poll(1.0))
        except KafkaException as failure:
            if failure.args[0].fatal():
                raise
            print(f"poll of worker {worker}: {failure}", file=sys.stderr)
            continue
        for record in records:
            if record.error():
                raise KafkaException(record.error())
        if records:
            process(worker, consumer, records, work_ms, hold_ms)


def fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    """Works until standard input ends."""
    threading.excepthook = fail
    workers, work_ms, hold_ms = map(int, sys.argv[5:])
    for worker in range(workers):
        threading.Thread(target=work, args=(worker, *sys.argv[2:5], work_ms, hold_ms)).start()
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main()
