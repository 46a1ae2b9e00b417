"""The number of SQL statements that a change takes."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from msgspec import structs

from flowctl.model.states import Desired
from flowctl.services.calls.results import RecordedCall, recorded_outcome
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import network_requests, undo
from flowctl.state.db.drivers import Mode
from tests.support import stores


@contextmanager
def trace_statements(control: Control) -> Iterator[list[str]]:
    """Collect the statements that SQLite executes for this thread, with BEGIN and COMMIT."""
    database = control.store.flows.database
    connections: list[Any] = []
    database.run(lambda: connections.append(database.cursor().connection), Mode.READ)
    statements: list[str] = []
    connections[0].set_trace_callback(statements.append)
    try:
        yield statements
    finally:
        connections[0].set_trace_callback(None)


def test_scale_reads_and_writes_only_the_necessary_rows(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    person = control.for_user("cli", "flowctl scale parse=2")
    with trace_statements(control) as statements:
        processors.scale(person, "parse", "2")
    print(*statements, sep="\n")
    (entry,) = control.store.journal.entries()
    assert entry.result == "processor parse concurrency 1 > 2"
    assert len(statements) <= 12


def test_pause_does_not_read_the_whole_network(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    person = control.for_user("cli", "flowctl pause parse")
    with trace_statements(control) as statements:
        processors.request(person, "parse", Desired.PAUSED)
    print(*statements, sep="\n")
    (entry,) = control.store.journal.entries()
    assert entry.result == "processor parse running > paused"
    assert len(statements) <= 20


def test_requests_for_a_network_do_not_search_specs_for_copies(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    with trace_statements(control) as statements:
        network_requests.request(control, "shop", "stop")
    print(*statements, sep="\n")
    stopped = [item.requested_status for item in control.store.flows.processors("shop")]
    assert stopped == [Desired.STOPPED] * 2
    assert not [statement for statement in statements if "LIKE" in statement]


def test_undo_reads_the_network_once(control: Control) -> None:
    spec = stores.shop()
    more = tuple(structs.replace(spec.processors[0], name=f"parse{n}") for n in range(20))
    stores.apply(control.store, structs.replace(spec, processors=(*spec.processors, *more)))
    person = control.for_user("cli", "flowctl scale parse=2")
    processors.scale(person, "parse", "2")
    with trace_statements(control) as statements:
        undo.undo(person)
    print(*statements, sep="\n")
    assert processors.find(control, "parse").spec.concurrency == 1
    assert len([statement for statement in statements if 'FROM "plug"' in statement]) == 1
    assert len(statements) <= 31


def test_relative_amounts_of_several_users_add_up(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    with ThreadPoolExecutor(8) as users:
        list(users.map(lambda _: processors.scale(control, "parse", "+1"), range(40)))
    assert processors.find(control, "parse").spec.concurrency == 41


def test_the_result_of_a_call_is_read_without_its_processor(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    done = stores.finished_commit("c1", result=b"1")
    control.store.traffic.recorder.commit([done])
    with trace_statements(control) as statements:
        answers = [recorded_outcome(control, done.call), RecordedCall(done.call.id).poll(control)]
    print(*statements, sep="\n")
    assert [answer.result.body for answer in answers if answer] == [b"1", b"1"]
    read = [
        statement.partition(" FROM ")[2].split()[0]
        for statement in statements
        if " FROM " in statement
    ]
    assert read == ['"result"', '"call"', '"result"']
