"""A worker with default settings: librdkafka|grpc ADDRESSES GROUP.

tests/clients/src/queues/slow/pool.rs describes its jobs and lines. The gRPC worker is the example, with another job.
"""

import asyncio
import os
import pathlib
import sys
import threading
import time


def process(value):
    job = value.decode()
    os.write(1, f"start {job} {time.time_ns() // 1_000_000}\n".encode())
    ms = int(job.split()[1])
    if ms == 0:
        os._exit(9)
    time.sleep(ms / 1000)
    os.write(1, f"done {job} {time.time_ns() // 1_000_000}\n".encode())


def librdkafka(bootstrap, group):
    from confluent_kafka import KafkaException, ShareConsumer

    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group})
    consumer.subscribe([group])
    while True:
        try:
            records = list(consumer.poll(1.0))
        except KafkaException as failure:
            if failure.args[0].fatal():
                raise
            continue
        for record in records:
            process(record.value())


def grpc(nodes, group):
    sys.dont_write_bytecode = True
    sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "examples/python"))
    import worker

    worker.process = lambda job: process(job.record.value)
    sys.argv[1:] = [group, "--group", group, "--nodes", nodes]
    asyncio.run(worker.main())


def exit_at_end_of_input():
    os.read(0, 1)
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=exit_at_end_of_input, daemon=True).start()
    {"librdkafka": librdkafka, "grpc": grpc}[sys.argv[1]](*sys.argv[2:])
