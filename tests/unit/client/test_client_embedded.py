"""Clients of networks that are used as processors, in Python and over HTTP; the test records calls as workers would."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import structs
from starlette.requests import Request

from flowctl.api.access import Limits
from flowctl.api.calls import CallHandlers
from flowctl.api.streams import Streams
from flowctl.client import Flow, streams
from flowctl.model.cluster.access import Role
from flowctl.model.ids import RunId
from flowctl.services.access import tokens
from tests.support.stores import finished_commit, migrate_home

CODE = "source: {code: 'def f(n): return n'}"
TAX = f"""\
network: tax
processors:
  rate: {{{CODE}, sockets: {{find: f}}}}
  sum: {{{CODE}, sockets: {{add: f}}}}
plugs: [rate.find -> sum.add]
"""


@pytest.fixture
def kiosk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Flow]:
    for name in ("STATE", "BROKER", "NETWORK", "CONFIG", "READONLY"):
        monkeypatch.delenv(f"FLOWCTL_{name}", raising=False)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    migrate_home(tmp_path)
    (tmp_path / "tax.yaml").write_text(TAX)
    (tmp_path / "kiosk.yaml").write_text("network: kiosk\nprocessors: {vat: {network: tax}}\n")
    with Flow() as every:
        every.apply(tmp_path / "tax.yaml")
    with Flow("kiosk") as opened:
        opened.apply(tmp_path / "kiosk.yaml")
        yield opened


def run(flow: Flow) -> list[str]:
    """Record what follows from all values in the queue: `n` becomes `n + 10`, and leaves as `n + 100`."""
    control, found = flow._session.control, []
    for message in control.broker.peek("kiosk.vat-rate.find"):
        value, run_id = int(message.body), RunId(message.id)
        first = finished_commit(
            message.id, network="kiosk", socket="vat-rate.find", run_id=run_id,
            result=b"%d" % (value + 10),
        )  # fmt: skip
        first.call = structs.replace(first.call, outputs=1)
        last = finished_commit(
            f"{message.id}-last", network="kiosk", socket="vat-sum.add", run_id=run_id,
            parent=message.id, result=b"%d" % (value + 100),
        )  # fmt: skip
        control.store.traffic.recorder.commit([first, last])
        found.append(message.id)
    return found


def test_map_yields_network_outputs_however_long_they_take(
    kiosk: Flow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "_MISSED_AFTER", 0.0)
    stream = kiosk.vat.find.map([1, 2, 3])
    assert len(run(kiosk)) == 3
    assert list(stream) == [101, 102, 103]


def test_handle_by_id_returns_the_network_output(kiosk: Flow) -> None:
    sent = kiosk.vat.find.send(1)
    assert run(kiosk) == [sent.id]
    assert [kiosk.handle(sent.id).result(60), sent.result(60)] == [101, 101]


def test_result_url_returns_the_network_output(kiosk: Flow) -> None:
    _, secret = tokens.add(kiosk._session.control, "web", Role.OPERATOR)
    sent = kiosk.vat.find.send(1)
    headers = [(b"authorization", f"Bearer {secret}".encode())]
    request = Request({"type": "http", "path_params": {"name": sent.id}, "headers": headers})
    server = CallHandlers(kiosk._session, Limits(), Streams(kiosk._session, Limits()))
    assert asyncio.run(server.result(request)).status_code == 202
    run(kiosk)
    answer = asyncio.run(server.result(request))
    assert (answer.status_code, answer.body) == (200, b"101")
