"""Only a cluster that is older than the timers looks for the delay queues of that time."""

import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from flowctl.base.config.settings import load
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import new_id
from flowctl.services.calls import queued
from flowctl.services.control import Control, open_control
from flowctl.services.networks import sockets
from flowctl.services.queues import backlog, queues
from tests.support import stores
from tests.support.earlier_delays import delay_in_broker
from tests.support.inbox import outgoing

pytestmark = pytest.mark.slow("servers")


@pytest.fixture
def control(postgres_empty_url: str, rabbit_url: str, tmp_path: Path) -> Iterator[Control]:
    urls = {"FLOWCTL_STATE": postgres_empty_url, "FLOWCTL_BROKER": rabbit_url}
    with open_control(load({"FLOWCTL_HOME": str(tmp_path), **urls}), name="test") as opened:
        opened.store.migrate()
        stores.apply(opened.store, stores.shop())
        queues.ensure(opened, queues.model_queue_names(opened))
        yield opened


def set_age_at_timers(control: Control, seconds: int) -> None:
    update = f"UPDATE schema_version SET applied_at = {seconds * 10**6} * (version / 20)"
    with closing(psycopg2.connect(control.settings.state)) as connection, connection:
        connection.cursor().execute(update)


@pytest.mark.parametrize(("age", "expected"), [(1, 0), (3600, 202)])
def test_only_an_upgraded_cluster_asks_for_delay_queues(
    control: Control, caplog: pytest.LogCaptureFixture, age: int, expected: int
) -> None:
    set_age_at_timers(control, age)
    assert backlog.locate(control, new_id(), queues.model_queue_names(control)) is None
    control.broker.export([sockets.find(control, "shop/store.save").queue], lambda _page: None)
    missing = re.findall(r"NOT_FOUND - no queue '(.*?)'", caplog.text)  # pika logs each refusal
    assert len({name for name in missing if name.startswith("flowctl.delay.")}) == expected


def test_an_upgraded_cluster_finds_what_the_broker_delays(control: Control) -> None:
    set_age_at_timers(control, 3600)
    queue = sockets.find(control, "shop/store.save").queue
    delayed = outgoing(queue, "later", delay=600.0)
    delay_in_broker(control.settings.broker, delayed)
    assert queued.find(control, delayed.message.id).call.id == delayed.message.id
    copies: list[Outgoing] = []
    control.broker.export([queue], copies.extend)
    assert [copy.message.id for copy in copies] == [delayed.message.id]
