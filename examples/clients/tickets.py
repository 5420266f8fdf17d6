"""Usage: python tickets.py TOPIC < buyers"""

import os
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

MAX_ATTEMPTS = 1000
READ_TIMEOUT_S = 15


class Tickets:
    def __init__(self, topic: str) -> None:
        connection = {"bootstrap.servers": os.environ.get("KAFKA_BOOTSTRAP", "127.0.0.1:9092")}
        self.producer = Producer({**connection, "enable.idempotence": True, "linger.ms": 0})
        # The library needs the name of a group, but this consumer joins none.
        self.consumer = Consumer({**connection, "group.id": "tickets", "enable.auto.commit": False, "enable.partition.eof": True})
        self.consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        self.topic, self.sold, self.end = topic, 0, 0

    def read_past(self, offset: int) -> bool:
        """Applies the events that have arrived. Waits for more until the position is after `offset`; False after a timeout."""
        deadline = time.monotonic() + READ_TIMEOUT_S
        while (event := self.consumer.poll(0 if self.end > offset else 1)) is not None or self.end <= offset:
            if event is None:
                if time.monotonic() > deadline:
                    return False
                continue
            if (error := event.error()) is None:
                self.sold, self.end = int(event.value() or b""), (event.offset() or 0) + 1
            elif error.code() == KafkaError._PARTITION_EOF:
                self.end = event.offset() or 0
            elif error.fatal():
                raise KafkaException(error)
        return True

    def sell(self, buyer: str) -> int:
        self.read_past(-1)
        errors: list[KafkaError | None] = []
        for _ in range(MAX_ATTEMPTS):
            ticket = self.sold + 1
            headers: dict[str, str | bytes | None] = {"dlog-expected-offset": f"{self.topic}:{self.end}"}
            self.producer.produce(self.topic, str(ticket), buyer, 0, headers=headers, on_delivery=lambda error, _: errors.append(error))
            self.producer.flush()
            if (error := errors.pop()) and error.code() != KafkaError.INVALID_RECORD:
                raise KafkaException(error)
            # After a conflict, the log contains the event of a faster seller.
            has_event = self.read_past(self.end)
            if not error:
                return ticket
            if not has_event:
                sys.exit(f"rejected without a conflict: is dlog.append.condition set on {self.topic}?")
        sys.exit(f"other writers were faster {MAX_ATTEMPTS} times")


tickets = Tickets(sys.argv[1])
for line in sys.stdin:
    print("ticket", tickets.sell(line.strip()), line.strip(), flush=True)
