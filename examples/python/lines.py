#!/usr/bin/env python3
"""Writes the lines of standard input to a topic, each exactly once, and reads them back as a member of a group.

    python3 -m venv .venv && .venv/bin/pip install -r requirements.txt
    seq 1000 | .venv/bin/python lines.py produce greetings
    .venv/bin/python lines.py consume greetings --group readers

With --nodes A,B,C it continues on the next node when one fails. A secured cluster needs --user, --password-file and --ca.
"""

import argparse
import base64
import collections
import itertools
import os
import pathlib
import queue
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from typing import Any

import grpc

# The files are compiled as they are imported. A larger program would do it once, with grpc_tools.protoc.
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "proto"))
common, _ = grpc.protos_and_services("distributedlog/v1/common.proto")
producer, producer_service = grpc.protos_and_services("distributedlog/v1/producer.proto")
consumer, consumer_service = grpc.protos_and_services("distributedlog/v1/consumer.proto")

# The classes of messages exist only at run time.
Message = Any
Requests = queue.SimpleQueue[Message]

# Lines and bytes in a message, which may have 4 MiB, and messages that may wait for their acknowledgement.
LINES = 100
BYTES = 1 << 20
WINDOW = 50
# A larger record arrives without its content, and is reported on standard error.
MAX_MESSAGE_BYTES = 4 << 20
OPTIONS = [
    # Detects a node that has stopped responding. A keepalive ping fails only after the ping timeout, by default one minute.
    ("grpc.keepalive_time_ms", 5000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.ping_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
]
# The same call may succeed on another node.
PASSING = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED)


class Cluster:
    """How to reach the nodes."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self.nodes = arguments.nodes.split(",")
        self.ca = arguments.ca and pathlib.Path(arguments.ca).read_bytes()
        self.login = None  # The metadata of each call.
        if arguments.user:
            password = pathlib.Path(arguments.password_file).read_text().rstrip("\n")
            login = base64.b64encode(f"{arguments.user}:{password}".encode()).decode()
            self.login = [("authorization", f"Basic {login}")]

    def connect(self, node: str) -> grpc.Channel:
        if self.ca:
            return grpc.secure_channel(node, grpc.ssl_channel_credentials(self.ca), OPTIONS)
        return grpc.insecure_channel(node, OPTIONS)


def messages(lines: Iterable[bytes]) -> Iterator[Message]:
    """Puts lines into messages."""
    def message(records: list[Message]) -> Message:
        return producer.ProduceStreamRequest(records=producer.ProduceStreamRecords(records=records))

    records, size = [], 0
    for line in lines:
        records.append(producer.OutgoingRecord(value=line.rstrip(b"\n")))
        size += len(line)
        if len(records) == LINES or size >= BYTES:
            yield message(records)
            records, size = [], 0
    if records:
        yield message(records)


class Outbox:
    """Sends messages as they come. A new stream first gets those that the last one did not acknowledge."""

    def __init__(self, messages: Iterable[Message]) -> None:
        self.lock = threading.Lock()
        self.room = threading.Semaphore(WINDOW)
        self.waiting: collections.deque[Message] = collections.deque()  # Not acknowledged.
        self.requests: Requests | None = None  # Those of the current stream.
        # It waits for input, while the main thread reads answers and notices a node that fails.
        threading.Thread(target=self.fill, args=[messages], daemon=True).start()

    def fill(self, messages: Iterable[Message]) -> None:
        for message in itertools.chain(messages, [None]):  # None ends our side of the stream.
            self.room.acquire()
            with self.lock:
                self.waiting.append(message)
                if self.requests:
                    self.requests.put(message)

    def send_to(self, requests: Requests) -> None:
        with self.lock:
            for message in self.waiting:
                requests.put(message)
            self.requests = requests

    def acknowledged(self) -> None:
        self.waiting.popleft()
        self.room.release()


def produce(cluster: Cluster, topic: str, outgoing: Iterable[Message]) -> tuple[int, int]:
    """Writes messages. Returns how many records were written and how many were refused."""
    outbox = Outbox(outgoing)
    token = b""
    written = refused = 0
    for node in itertools.cycle(cluster.nodes):
        requests = Requests()
        start = producer.ProduceStreamStart(topic=topic, resume_token=token)
        requests.put(producer.ProduceStreamRequest(start=start))
        try:
            with cluster.connect(node) as channel:
                stub = producer_service.ProducerServiceStub(channel)
                answers = stub.ProduceStream(iter(requests.get, None), metadata=cluster.login)
                token = next(answers).resume_token
                # The server knows which of the repeated messages were written.
                outbox.send_to(requests)
                for answer in answers:
                    token = answer.resume_token
                    for acknowledgement in answer.acknowledgements:
                        outbox.acknowledged()
                        errors = [r.error.message for r in acknowledgement.results if r.HasField("error")]
                        for error in errors:
                            print(f"refused: {error}", file=sys.stderr)
                        refused += len(errors)
                        written += len(acknowledgement.results) - len(errors)
                return written, refused
        except grpc.RpcError as error:
            if error.code() not in PASSING:
                raise
            print(f"{node}: {error.details()}; continuing on the next node", file=sys.stderr)
            time.sleep(0.2)
        finally:
            requests.put(None)  # Ends our side of the stream.
    raise ValueError("no node is given")


def consume(cluster: Cluster, topic: str, group: str, count: int) -> None:
    """Prints records as a member of a group, and commits them. Ends after `count` records, if that is not 0."""
    printed = 0
    member = ""  # Goes on at the next node.
    beginning = common.Position(edge=common.EDGE_BEGINNING)
    for node in itertools.cycle(cluster.nodes):
        requests = Requests()
        start = consumer.SubscribeStart(
            topics=[topic], group=group, member_id=member, max_message_bytes=MAX_MESSAGE_BYTES, **{"from": beginning}
        )
        requests.put(consumer.SubscribeRequest(start=start))
        try:
            with cluster.connect(node) as channel:
                stub = consumer_service.ConsumerServiceStub(channel)
                for answer in stub.Subscribe(iter(requests.get, None), metadata=cluster.login):
                    if answer.HasField("records"):
                        records = answer.records
                        for record in records.records:
                            if record.HasField("oversized"):
                                needed = f"a message limit of {record.oversized.required_message_bytes} bytes"
                                print(f"skipped {records.partition}/{record.offset}: it needs {needed}", file=sys.stderr)
                                continue
                            place = f"{records.partition}\t{record.offset}\t".encode()
                            sys.stdout.buffer.write(place + record.value + b"\n")
                        # What is committed must be out: nobody prints it again.
                        sys.stdout.flush()
                        printed += len(records.records)
                        done = common.PartitionOffset(
                            topic=records.topic, partition=records.partition, offset=records.next_offset
                        )
                        commit = consumer.CommitOffsets(offsets=[done])
                        requests.put(consumer.SubscribeRequest(commit=commit))
                    elif answer.HasField("assignment"):
                        member = answer.assignment.member_id
                    elif answer.HasField("revocation"):
                        # Everything that came is printed, and its commit is on the way: others may go on.
                        requests.put(consumer.SubscribeRequest(release=consumer.ReleasePartitions()))
                    elif answer.HasField("committed") and 0 < count <= printed:
                        return
        except grpc.RpcError as error:
            if error.code() not in PASSING:
                raise
            print(f"{node}: {error.details()}; continuing on the next node", file=sys.stderr)
            time.sleep(0.2)
        finally:
            requests.put(None)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", choices=["produce", "consume"])
    parser.add_argument("topic")
    parser.add_argument("--nodes", default="127.0.0.1:9640", help="gRPC addresses, separated by commas")
    parser.add_argument("--group", default="lines")
    parser.add_argument("--count", type=int, default=0, help="end after so many records")
    parser.add_argument("--user")
    parser.add_argument("--password-file")
    parser.add_argument("--ca", help="CA certificate file, for nodes that use TLS")
    arguments = parser.parse_args()
    if bool(arguments.user) != bool(arguments.password_file):
        parser.error("--user and --password-file need each other")
    cluster = Cluster(arguments)
    if arguments.command == "produce":
        written, refused = produce(cluster, arguments.topic, messages(sys.stdin.buffer))
        print(f"{written} written, {refused} refused", file=sys.stderr)
        sys.exit(refused > 0)
    try:
        consume(cluster, arguments.topic, arguments.group, arguments.count)
    except BrokenPipeError:
        # Whoever read our output has enough of it. Python would complain once more when it ends.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


if __name__ == "__main__":
    main()
