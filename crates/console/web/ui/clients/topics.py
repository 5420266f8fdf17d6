"""Prints the topics that a token may see, with librdkafka: `topics.py BOOTSTRAP TOKEN_FILE`."""

import sys
import time
from pathlib import Path

from confluent_kafka import Producer


def token(_: str) -> tuple[str, float]:
    return Path(sys.argv[2]).read_text(), time.time() + 60


login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "oauth_cb": token}
client = Producer({"bootstrap.servers": sys.argv[1], **login})
client.poll(0)
print(*sorted(client.list_topics(timeout=60).topics), sep="\n")
