"""librdkafka's clients for the tests of the console: shop.py BOOTSTRAP TASKS.

TASKS is a JSON list; `programs.ts` describes its entries. The program ends with its standard input. It prints a line for each
transaction that is open, and for each error.
"""

import json
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer

BASE = {"bootstrap.servers": sys.argv[1], "log_level": 0}
FOREVER = threading.Event()
COMMIT = threading.Event()


def say(line):
    os.write(1, f"{line}\n".encode())


def consume(task):
    settings = {
        "group.id": task["group"],
        "auto.offset.reset": "earliest",
        "enable.auto.commit": task.get("commits", True),
        "isolation.level": "read_committed",
    }
    if "client" in task:
        settings["client.id"] = task["client"]
    if task.get("hangs"):
        # With the default, the library would fetch 100,000 records ahead.
        settings["queued.min.messages"] = 10
    while True:
        consumer = Consumer(BASE | settings)
        consumer.subscribe([task["topic"]])
        until = time.monotonic() + task.get("restartMs", 1e12) / 1000
        while time.monotonic() < until:
            record = consumer.poll(0.5)
            if record is None:
                continue
            if record.error():
                say(f"error {record.error()}")
            if task.get("hangs"):
                FOREVER.wait()
            if "pauseMs" in task:
                time.sleep(task["pauseMs"] / 1000)
        consumer.close()


def produce(task):
    producer = Producer(BASE | {"client.id": "shop", "enable.idempotence": True})

    def report(error, _):
        if error or task.get("reports"):
            say(f"error {error}" if error else "written")

    began = time.monotonic()
    for tick in range(10**9):
        for partition, rate in enumerate(task["rates"]):
            for _ in range(rate // 2):
                producer.produce(task["topic"], b"paid", task.get("key"), partition, on_delivery=report)
        producer.poll(0)
        time.sleep(max(0, began + (tick + 1) / 2 - time.monotonic()))


def transact(task):
    producer = Producer(BASE | {"transactional.id": task["id"], "transaction.timeout.ms": 900_000})
    producer.init_transactions()
    producer.begin_transaction()
    for topic in task["topics"]:
        producer.produce(topic, b"open", partition=0, timestamp=int(time.time() - 600) * 1000)
    producer.flush()
    say(f"open {task['id']}")
    COMMIT.wait()
    try:
        producer.commit_transaction()
        say(f"committed {task['id']}")
    except KafkaException as error:
        say(f"refused {task['id']} {error.args[0].name()}")


def keys(task):
    producer = Producer(BASE | {name: task[name] for name in task.keys() & {"partitioner"}})
    for key in task["keys"]:
        producer.produce(task["topic"], json.dumps({"customer": key, "name": "Müller"}), key)
    producer.flush()
    say("written keys")


def abort(task):
    producer = Producer(BASE | {"transactional.id": "aborts"})
    producer.init_transactions()
    for value, end in (("undone", producer.abort_transaction), ("done", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(task["topic"], value)
        producer.flush()
        end()
    say("written transactions")


for each in json.loads(sys.argv[2]):
    work = {"consume": consume, "produce": produce, "transact": transact, "keys": keys, "abort": abort}[each["kind"]]
    threading.Thread(target=work, args=(each,), daemon=True).start()
for _ in sys.stdin:
    COMMIT.set()
os._exit(0)
