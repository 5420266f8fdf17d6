"""Consecutive workers that each poll, accept and close: BOOTSTRAP GROUP. The group has the name of its topic.

Before each worker starts, one job is produced. Each worker prints the jobs of its first poll that returns any.
"""

import sys
import time

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer

WORKERS = 8
TIMEOUT_S = 60


def work_once(bootstrap, group):
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
    consumer.subscribe([group])
    deadline = time.monotonic() + TIMEOUT_S
    while not (records := list(consumer.poll(0.2))):
        assert time.monotonic() < deadline, "no job has arrived"
    for record in records:
        print(record.value().decode())
        consumer.acknowledge(record, AcknowledgeType.ACCEPT)
    consumer.close()


def main(bootstrap, group):
    producer = Producer({"bootstrap.servers": bootstrap})
    for job in range(WORKERS):
        producer.produce(group, str(job))
        assert producer.flush(TIMEOUT_S) == 0
        work_once(bootstrap, group)


if __name__ == "__main__":
    main(*sys.argv[1:])
