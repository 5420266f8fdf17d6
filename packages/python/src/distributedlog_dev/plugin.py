"""The fixture `dlog`. pytest finds it through the entry point of the package."""

from collections.abc import Iterator

import pytest

from . import Broker, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "dlog(*topics, settings={}): topics and settings of the broker of the fixture dlog")


@pytest.fixture
def dlog(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A new Kafka-compatible broker for this test. Its addresses are also in KAFKA_BOOTSTRAP_SERVERS and SCHEMA_REGISTRY_URL."""
    topics: dict[str, str] = {}
    settings: dict[str, object] = {}
    # The marker of a test overrides those of its class and module.
    for marker in reversed(list(request.node.iter_markers("dlog"))):
        topics.update((topic.partition(":")[0], topic) for topic in marker.args)
        settings.update(marker.kwargs.get("settings", {}))
    with start(*topics.values(), settings=settings) as broker, pytest.MonkeyPatch.context() as patch:
        for name, value in broker.environment.items():
            patch.setenv(name, value)
        yield broker
