"""Tests of the installed wheel. `cargo xtask dev --only wheel` runs them outside the checkout."""

import json
import os
import socket
import subprocess
import sys
import time
import urllib.request

import pytest
from confluent_kafka.admin import AdminClient
from distributedlog_dev import StartError, start

pytestmark = pytest.mark.dlog("orders:2", "users:3:compact")


def is_open(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@pytest.mark.dlog("orders:6", settings={"auto.create.topics.enable": False})
def test_markers_give_topics_and_settings(dlog):
    admin = AdminClient({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "allow.auto.create.topics": True})
    assert admin.list_topics("other", timeout=30).topics["other"].error
    topics = admin.list_topics(timeout=30).topics
    assert {name: len(topic.partitions) for name, topic in topics.items()} == {"orders": 6, "users": 3}
    assert json.load(urllib.request.urlopen(f"{dlog.schema_registry_url}/subjects")) == []


def test_the_broker_ends_with_its_block_and_ignores_variables(monkeypatch):
    monkeypatch.setenv("KAFKA_PROCESS_ROLES", "broker")
    with start() as broker:
        assert is_open(broker.bootstrap_servers)
    assert not is_open(broker.bootstrap_servers)


def test_a_failed_start_has_the_reason():
    with pytest.raises(StartError, match="does not fit"), start("orders:many"):
        pass


def test_the_broker_ends_with_a_killed_test():
    code = "import distributedlog_dev as d\nwith d.start() as b: print(b.bootstrap_servers, flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as test:
        address = test.stdout.readline().strip()
        assert is_open(address)
        test.kill()
    deadline = time.monotonic() + 60
    while is_open(address):
        assert time.monotonic() < deadline
        time.sleep(0.05)
