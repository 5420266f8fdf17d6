#!/usr/bin/env python3
"""A queue worker that runs several jobs at a time, extends their locks, and finishes them before it exits.

    python3 -m venv .venv && .venv/bin/pip install -r requirements.txt
    .venv/bin/python worker.py jobs --group workers --parallel 4

Replace `process` with your own code. For TLS and authentication, see lines.py.
"""

import argparse
import asyncio
import itertools
import pathlib
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "proto"))
queue, queue_service = grpc.protos_and_services("distributedlog/v1/queue.proto")

# The message classes exist only at run time.
Message = Any

# A larger job arrives without its content, and is rejected.
MAX_MESSAGE_BYTES = 4 << 20
OPTIONS = [
    # Detects a node that has stopped responding. A keepalive ping fails only after the ping timeout, by default one minute.
    ("grpc.keepalive_time_ms", 5000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.ping_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
]
RETRIABLE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED)


class InvalidJob(Exception):
    """A retry cannot help, so the job becomes a dead letter."""


def process(job: Message) -> None:
    """Runs in a thread. In this example, the value is the number of seconds that the job takes."""
    if not job.record.value.isdigit():
        raise InvalidJob("the value is not a number")
    time.sleep(int(job.record.value))
    sys.stdout.write(f"finished {job.partition}/{job.record.offset} in attempt {job.delivery_count}\n")
    sys.stdout.flush()


class Stream:
    """One Receive call, with its running jobs."""

    def __init__(self) -> None:
        self.requests: asyncio.Queue[Message] = asyncio.Queue()
        self.jobs: set[asyncio.Task[None]] = set()

    def send(self, **request: Message) -> None:
        self.requests.put_nowait(queue.ReceiveRequest(**request))

    async def run_job(self, job: Message) -> None:
        if job.record.HasField("oversized"):
            reason = f"the job needs a message limit of {job.record.oversized.required_message_bytes} bytes"
            self.send(reject=queue.RejectJob(job_id=job.id, reason=reason))
            return
        work = asyncio.ensure_future(asyncio.to_thread(process, job))
        while not (await asyncio.wait([work], timeout=job.lock_duration_ms / 3000))[0]:
            self.send(extend=queue.ExtendLock(job_id=job.id))
        error = work.exception()
        if error is None:
            self.send(accept=queue.AcceptJob(job_id=job.id))
        elif isinstance(error, InvalidJob):
            self.send(reject=queue.RejectJob(job_id=job.id, reason=str(error)))
        else:
            print(f"attempt {job.delivery_count} failed: {error!r}", file=sys.stderr)
            self.send(release=queue.ReleaseJob(job_id=job.id))

    async def write(self, call: Any) -> None:
        while (request := await self.requests.get()) is not None:
            await call.write(request)
        await call.done_writing()

    async def stop_on(self, stopping: asyncio.Event) -> None:
        await stopping.wait()
        self.send(stop=queue.StopReceiving())

    async def run(self, node: str, start: Message, stopping: asyncio.Event) -> None:
        async with grpc.aio.insecure_channel(node, OPTIONS) as channel:
            call = queue_service.QueueServiceStub(channel).Receive()
            self.send(start=start)
            tasks = [asyncio.create_task(self.write(call)), asyncio.create_task(self.stop_on(stopping))]
            try:
                async for response in call:
                    if response.HasField("job"):
                        task = asyncio.create_task(self.run_job(response.job))
                        self.jobs.add(task)
                        task.add_done_callback(self.jobs.discard)
                    elif response.HasField("result") and response.result.HasField("error"):
                        print(f"a job may run again: {response.result.error.message}", file=sys.stderr)
                    elif response.HasField("stopped"):
                        # Close the stream when all jobs have ended.
                        asyncio.gather(*self.jobs).add_done_callback(lambda _: self.requests.put_nowait(None))
            finally:
                for task in tasks:
                    task.cancel()
                # A new stream would otherwise exceed --parallel.
                await asyncio.gather(*tasks, *self.jobs, return_exceptions=True)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("topic")
    parser.add_argument("--nodes", default="127.0.0.1:9640", help="gRPC addresses, separated by commas")
    parser.add_argument("--group", default="workers")
    parser.add_argument("--parallel", type=int, default=1)
    arguments = parser.parse_args()
    stopping, loop = asyncio.Event(), asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(max(arguments.parallel, 1)))
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stopping.set)
    start = queue.ReceiveStart(
        topics=[arguments.topic], group=arguments.group, max_jobs=arguments.parallel, max_message_bytes=MAX_MESSAGE_BYTES
    )
    nodes = itertools.cycle(arguments.nodes.split(","))
    while not stopping.is_set():
        node = next(nodes)
        try:
            await Stream().run(node, start, stopping)
        except grpc.aio.AioRpcError as error:
            if error.code() not in RETRIABLE:
                sys.exit(f"{node}: {error.details()}")
            print(f"{node}: {error.details()}; continuing on the next node", file=sys.stderr)
            await asyncio.sleep(0.2)


if __name__ == "__main__":
    asyncio.run(main())
