"""Usage: python transactions.py COUNT"""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer

ACCOUNTS = {"ann", "bob"}

connection = {"bootstrap.servers": os.environ.get("KAFKA_BOOTSTRAP", "127.0.0.1:9092")}
producer = Producer({**connection, "transactional.id": "bank-1"})
consumer = Consumer({
    **connection,
    "group.id": "bank",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "isolation.level": "read_committed",
})


def book(account: str, amount: int) -> None:
    if account not in ACCOUNTS:
        raise ValueError(f"unknown account {account}")
    producer.produce("ledger", key=account, value=f"{account} {amount:+}")


def process(transfer: str) -> str:
    outcome = "committed"
    producer.begin_transaction()
    try:
        payer, payee, amount = transfer.split()
        book(payer, -int(amount))
        book(payee, int(amount))
    except ValueError as error:
        outcome = f"aborted, {error}"
        producer.flush()  # Only for this demonstration: lets the aborted record reach the log.
        producer.abort_transaction()
        producer.begin_transaction()  # Commits only the offset, to skip the invalid transfer.
    offsets = consumer.position(consumer.assignment())
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
    producer.commit_transaction()
    return outcome


producer.init_transactions()
consumer.subscribe(["transfers"])
try:
    for _ in range(int(sys.argv[1])):
        while (record := consumer.poll(1)) is None:
            pass
        if record.error():
            raise KafkaException(record.error())
        transfer = (record.value() or b"").decode()
        print(f"{transfer}: {process(transfer)}")
finally:
    consumer.close()
