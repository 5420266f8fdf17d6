"""Starts DistributedLog, a Kafka-compatible broker, for a test."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import metadata

__all__ = ["Broker", "StartError", "program", "start"]

# The command that `dlog dev` runs. It ends when its input ends, so the broker never outlives this process.
_HOLD = 'echo "$KAFKA_BOOTSTRAP_SERVERS $SCHEMA_REGISTRY_URL"; read -r line'


class StartError(RuntimeError):
    """The broker did not start. The message contains its log."""


@dataclass(frozen=True)
class Broker:
    """The addresses of a running broker."""

    bootstrap_servers: str
    schema_registry_url: str

    @property
    def environment(self) -> dict[str, str]:
        """The variables that `dlog dev` gives to a command."""
        return {
            "KAFKA_BOOTSTRAP_SERVERS": self.bootstrap_servers,
            "SCHEMA_REGISTRY_URL": self.schema_registry_url,
            "DLOG_BOOTSTRAP": self.bootstrap_servers,
        }


def program() -> str:
    """Returns the path of the `dlog` that this package has installed. It need not be on PATH."""
    for file in metadata.files("distributedlog-dev") or []:
        if file.name == "dlog":
            return str(file.locate())
    raise StartError("the dlog binary is missing: install the wheel again")


@contextmanager
def start(*topics: str, settings: Mapping[str, object] | None = None) -> Iterator[Broker]:
    """Runs a broker with free ports and a temporary directory, until the `with` block ends.

    A topic is written as `orders:6` or `users:3:compact`. `settings` are those of the server, such as `{"num.partitions": 3}`.
    """
    flags = [f"--topic={topic}" for topic in topics]
    for name, value in (settings or {}).items():
        text = str(value).lower() if isinstance(value, bool) else value
        flags.append(f"--{name.replace('.', '-')}={text}")
    # The variables of the application must not change the broker.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "DLOG_", "CLUSTER_ID"))}
    with tempfile.TemporaryFile() as log:
        process = subprocess.Popen(
            [program(), "dev", *flags, "--", "/bin/sh", "-c", _HOLD],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment,
            text=True,
            # Ctrl-C must not stop the broker before the fixtures that use it.
            start_new_session=True,
        )
        try:
            line = process.stdout.readline() if process.stdout else ""
            if not line:
                process.wait()
                log.seek(0)
                raise StartError(log.read().decode(errors="replace").strip())
            kafka, _, registry = line.strip().partition(" ")
            yield Broker(kafka, registry)
        finally:
            # A forked process may hold the pipe open, so closing it is not enough.
            process.communicate("\n")
