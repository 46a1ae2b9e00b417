"""Stores for tests, and the values that tests put into them."""

from collections.abc import Iterable, Sequence
from contextlib import closing
from datetime import UTC, datetime
from functools import cache, partial
from itertools import compress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from flowctl.base.config.settings import load
from flowctl.model.addresses import is_parked
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.cluster.fleet import Agent, Resources
from flowctl.model.cluster.reports import AgentBeat, Fire
from flowctl.model.cluster.requests import Request, RequestKind
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.networks.flow import (
    Network,
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.recipe.changes.diff import diff
from flowctl.services.control import Control
from flowctl.state.calls.outbox import outbox_rows
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.store import Store, open_store

NOON = datetime(2026, 3, 29, 12, 0, 0, 123456, tzinfo=UTC)


def migrate(store: Store) -> None:
    """Migrate a new store; a new SQLite file is a copy of a migrated one, which is ten times faster."""
    from flowctl.state.backends.sqlite import SqliteDriver

    driver = store._database.driver
    if isinstance(driver, SqliteDriver) and not driver.path.exists():
        driver.create()
        driver.path.write_bytes(_migrated_file())
    else:
        store.migrate()


def migrate_home(home: Path) -> None:
    """Give a new `FLOWCTL_HOME` its SQLite database, which flowctl would migrate at the first use."""
    settings = load({"FLOWCTL_HOME": str(home)})
    settings.paths.make()
    with closing(open_store(settings.state)) as store:
        migrate(store)


@cache
def _migrated_file() -> bytes:
    with TemporaryDirectory(prefix="flowctl-migrated-") as folder:
        file = Path(folder, "state.db")
        store = open_store(f"sqlite:///{file}")
        store.migrate()
        store.close()
        return file.read_bytes()


def hold(store: Store, calls: Iterable[HeldCall]) -> None:
    """Store held calls as they are, without giving them places."""
    from flowctl.state.calls.held_calls import insert_held
    from flowctl.state.db.drivers import Mode

    database = store._database
    database.run(partial(insert_held, database, [(call, 0) for call in calls]), Mode.WRITE)


def empty(store: Store) -> None:
    """Delete all rows, as if the store had just been migrated."""
    from flowctl.state.db.all_tables import ALL
    from flowctl.state.db.drivers import Mode
    from flowctl.state.db.tables import table_name

    database = store._database
    tables = [table_name(table) for table in reversed(ALL)]
    # Most tables are empty, and one query for all costs less than a DELETE for each.
    query = "SELECT " + ", ".join(f'EXISTS (SELECT 1 FROM "{table}")' for table in tables)

    def work() -> None:
        for table in compress(tables, database.execute(query).fetchone()):
            if table == "counter":
                database.execute("UPDATE counter SET value = 0")
            else:
                database.execute(f'DELETE FROM "{table}"')

    database.run(work, Mode.WRITE)


def add_request(store: Store, kind: RequestKind, body: str = "{}") -> str:
    """Add a request to daemons that does not expire, and return its ID."""
    request = Request(id=new_id(), kind=kind, body=body, expires_at=NOON.replace(year=9999))
    store.requests.add(request, NOON)
    return request.id


def processor(name: str, *sockets: str, **fields: Any) -> ProcessorSpec:
    """A processor whose sockets bear the names of their tasks."""
    made = tuple(SocketSpec(name=socket, task=socket) for socket in sorted(sockets))
    source = Source(kind=SourceKind.PATH, module="shop.work", path="/srv/shop")
    return ProcessorSpec(**{"name": name, "source": source, "sockets": made} | fields)


def shop(**fields: Any) -> NetworkSpec:
    """Two processors and a plug."""
    values: dict[str, Any] = {
        "name": "shop",
        "processors": (
            processor("parse", "rows", "tick"),
            processor("store", "save", concurrency=2),
        ),
        "plugs": (PlugSpec(source="parse.rows", target="store.save"),),
    }
    return NetworkSpec(**values | fields)


def apply(store: Store, spec: NetworkSpec) -> Network:
    """Make the network be as `spec` says."""
    known = [network.name for network in store.flows.networks()]
    old = store.flows.spec(spec.name) if spec.name in known else None
    return store.flows.apply(diff(old, spec), expect=None)


def beat(store: Store, name: str, *, slots: int = 4, **fields: Any) -> Agent:
    """One heartbeat of an agent."""
    values: dict[str, Any] = {
        "name": name,
        "hostname": f"{name}.example",
        "boot_id": "boot",
        "pid": 7,
        "version": "0.1",
        "slots": slots,
        "labels": {},
        "port": 0,
        "sentence": "idle",
        "resources": Resources(cores=slots, load=0.5),
        "status": AgentStatus.RUNNING,
    }
    return store.fleet.beat(AgentBeat(**values | fields))


def wait_for_overlap(store: Store, socket: str, due_times: list[datetime]) -> None:
    """Record due times that wait for the previous run."""
    fires = [
        Fire(socket=socket, due_at=due, call_id="", waiting_since=due, backfill=True)
        for due in due_times
    ]
    store.scheduling.fire([(fire, None) for fire in fires], term=None)


def call(id_: str, **fields: Any) -> Call:
    """A call that finished at noon."""
    values: dict[str, Any] = {
        "id": CallId(id_),
        "run_id": RunId("run"),
        "parent": "",
        "network": "shop",
        "socket": "parse.rows",
        "plug": "",
        "argument": "",
        "status": CallStatus.FINISHED,
        "attempt": 1,
        "worker": "host.shop.parse.worker.1",
        "agent": "host",
        "sent_at": NOON,
        "received_at": NOON,
        "started_at": NOON,
        "finished_at": NOON,
        "duration": 0.25,
        "outputs": 0,
    }
    return Call(**values | fields)


def message(id_: str, **fields: Any) -> Message:
    """A message for a call of this id."""
    return Message(**{"id": CallId(id_), "run_id": RunId("run"), "body": b'{"a": 1}'} | fields)


def outgoing(
    id_: str, queue: str = "shop.store.save", delay: float = 0.0, **fields: Any
) -> Outgoing:
    """A message on its way."""
    return Outgoing(queue=queue, message=message(id_, **fields), delay=delay)


def enqueue(control: Control, messages: Sequence[Outgoing]) -> None:
    """Put messages where they wait: dead letters into the database, and others at the broker."""
    control.store.traffic.parked.add([sent for sent in messages if is_parked(sent.queue)])
    if due := [sent for sent in messages if not is_parked(sent.queue)]:
        control.broker.publish(due)


def leave_in_outbox(store: Store, messages: Sequence[Outgoing]) -> None:
    """Write messages to the outbox as 0.9.0 did, which also sent dead letters through it."""
    database = store.traffic.outbox.database
    rows = outbox_rows(database, [(sent.message.id, sent) for sent in messages])
    store.traffic.parked.together(lambda: insert_new(database, "outbox", *rows))


def finished_commit(
    id_: str, *out: Outgoing, result: bytes | None = b"1", **fields: Any
) -> Finished:
    """What a worker commits of a call."""
    value = None if result is None else Value(result)
    return Finished(call=call(id_, outputs=len(out), **fields), result=value, outgoing=tuple(out))


def ids(calls: Iterable[Call]) -> list[str]:
    """The ids of calls, in order."""
    return [call.id for call in calls]


names = partial(map, lambda item: item.name)
"""The names of objects, in order."""
