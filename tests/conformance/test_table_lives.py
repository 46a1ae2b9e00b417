"""Each table of the catalogue has its declared fate at each operation, on both databases.

The rows are made from the declarations, so a new table is covered without being named here.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any, get_origin

import pytest
from msgspec.structs import replace
from peewee import BooleanField, TextField

from flowctl import state
from flowctl.base.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import PURGED, Failure
from flowctl.model.cluster.retention import AGES, Age
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.records import retention
from flowctl.state.accounts.account_rules import RULES
from flowctl.state.db import catalogue, rows
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.catalogue import TABLES
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import BytesColumn, EnumColumn, JsonColumn, TimeColumn
from flowctl.state.db.table_life import (
    Backup,
    ByCode,
    Declaration,
    Deletion,
    Expires,
    InColumn,
    InFullName,
    InRecord,
    Kept,
    Name,
    NoNetwork,
    Renaming,
    Retention,
    Unfiltered,
)
from flowctl.state.db.tables import column_names, table_name
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.store import Store, open_store
from tests.support import stores

Row = dict[str, Any]
Content = dict[str, list[Row]]

LONG_AGO = stores.NOON - timedelta(days=3650)
APPLIED = {"network", "processor", "socket", "plug", "call", "result"}
"""The tables whose rows the product writes here."""
VALUES: dict[str, Any] = {
    "canvas.failed": True,
    "canvas_node.path": "0",
    "fire.alert_until": None,
    "fire.period": "",  # the records of periods never expire
    "fire.schedule_id": None,
    "fire.waiting_since": None,
    "journal.shift": "null",
    "library.recipe": '{"name": "entry"}',
    "object_lock.kind": "processor",
    "outbox.outgoing": '{"delay":0.0}',
    "sample.kind": "network",
    "stored_value.is_complete": True,
    "stored_value.store": "database",
    "value_store.credentials": None,
}
"""Columns that the operations interpret."""


def fill(store: Store, socket: str = "parse.rows") -> Content:
    """Give each table an old row for each of two networks, and return the content of the database."""
    database = store._database
    earlier_counters = "DELETE FROM counter WHERE name <> 'revision'"
    database.run(lambda: database.execute(earlier_counters), Mode.WRITE)
    for network in ("mall", "bank"):
        network_id = stores.apply(store, stores.shop(name=network)).id
        times = dict.fromkeys(("sent_at", "received_at", "started_at", "finished_at"), LONG_AGO)
        own = {"network": network, "run_id": f"{network}-id", "worker": f"{network}-id"}
        store.traffic.recorder.commit([stores.finished_commit(f"{network}-id", **own, **times)])
        values = VALUES | {
            "sample.object": network,
            "stored_value.networks": network_id,
            "value_store.url": f"file:///{network}",
        }
        for table in ALL:
            if table_name(table) not in APPLIED:
                insert(store, table, row_of(TABLES[table_name(table)], network, socket, values))
    return content(store)


def row_of(declared: Declaration, network: str, socket: str, values: dict[str, Any]) -> Row:
    """Return a row with the declared names; all other texts are the ID of the network's call."""
    row = {}
    for field in declared.table._meta.sorted_fields:
        is_numbered = field.name in ("seq", "id") and not isinstance(field, TextField)
        if not is_numbered:
            row[field.name] = values.get(f"{declared.name}.{field.name}", value_of(field, network))
    names = {Name.PROCESSOR: "parse", Name.SOCKET: socket}
    for column, name in declared.names.items():
        row[column] = names.get(name, f"{network}.{socket}")
    if column := network_column(declared):
        row[column] = network
    return row


def value_of(field: Any, network: str) -> Any:
    if isinstance(field, EnumColumn):
        return next(iter(field._enum))
    if isinstance(field, JsonColumn):
        return "[]" if get_origin(field._type) is tuple else "{}"
    if isinstance(field, TimeColumn):
        return LONG_AGO
    if isinstance(field, BytesColumn):
        return network.encode()
    if isinstance(field, BooleanField):
        return False
    return f"{network}-id" if isinstance(field, TextField) else 0


def network_column(declared: Declaration) -> str:
    if isinstance(declared.network, InColumn):
        return declared.network.column
    return "network" if isinstance(declared.network, InRecord) else ""


def insert(store: Store, table: Any, row: Row) -> None:
    database = store._database
    database.run(lambda: rows.insert(database, table, [row]), Mode.WRITE)


def content(store: Store) -> Content:
    """Return the rows that a store finds in each table."""
    database = store._database

    def read(declared: Declaration) -> list[Row]:
        fields = declared.table._meta.sorted_fields
        listed = ", ".join(f'"{field.column_name}"' for field in fields)
        table_rows = database.execute(f'SELECT {listed} FROM "{declared.name}"').fetchall()
        return [
            {field.name: plain(value) for field, value in zip(fields, row, strict=True)}
            for row in table_rows
        ]

    return database.run(lambda: {name: read(TABLES[name]) for name in TABLES}, Mode.SNAPSHOT)


def plain(value: Any) -> Any:
    return bytes(value) if isinstance(value, memoryview) else value


def of(network: str, table_rows: list[Row]) -> list[Row]:
    return [row for row in table_rows if network in str(row)]


def keeps(before: list[Row], after: list[Row]) -> bool:
    """Return whether there were rows, and all of them are unchanged."""
    return bool(before) and all(row in after for row in before)


def assert_bank_is_unchanged(before: Content, after: Content) -> None:
    changed = [name for name in TABLES if not keeps(of("bank", before[name]), after[name])]
    assert changed == []


def test_each_table_has_one_declaration() -> None:
    assert sorted(TABLES) == sorted(map(table_name, ALL))


def test_a_declaration_needs_each_fate_and_a_scope() -> None:
    fields = {name: getattr(catalogue.CANVAS, name) for name in Declaration.__struct_fields__}
    for required in ("network", "rights", "renaming", "deletion", "retention", "backup"):
        with pytest.raises(TypeError, match=required):
            Declaration(**{name: value for name, value in fields.items() if name != required})
    with pytest.raises(ValueError, match="needs `scope`"):
        Declaration(**fields | {"scope": None})


@pytest.mark.parametrize("name", TABLES)
def test_a_declaration_matches_its_columns_and_code(name: str) -> None:
    declared = TABLES[name]
    columns = set(column_names(declared.table))
    named = {*declared.names, network_column(declared)} - {""}
    assert {*named, *declared.payloads.columns} <= columns
    if declared is not catalogue.TRASH:  # its `queue` is a queue of the trash
        assert columns & {"network", "processor", "socket", "queue"} <= named
    if isinstance(declared.network, InFullName):
        assert declared.network.column in declared.names
    if declared.renaming is Renaming.FOLLOWS:
        assert Name.QUEUE not in declared.names.values()
    if isinstance(declared.retention, Expires):
        assert declared.retention.kind in AGES
    for fate in (declared.renaming, declared.deletion, declared.retention, declared.backup):
        if isinstance(fate, ByCode):
            assert (Path(state.__file__).parent / fate.module).is_file()
        if isinstance(fate, ByCode | Kept):
            assert fate.reason


def has_privilege(table: str, right: str, verb: str, column: str = "") -> bool:
    granted = re.findall(rf"{verb}(?: \((.*?)\))?", RULES[table].writes.get(right, ""))
    return any(not listed or column in listed.split(", ") for listed in granted)


@pytest.mark.parametrize("name", TABLES)
def test_whoever_carries_out_a_fate_has_the_privilege(name: str) -> None:
    declared = TABLES[name]
    if declared.renaming is Renaming.FOLLOWS:
        columns = list(declared.names)
        if isinstance(declared.network, InColumn) and not declared.network.has_foreign_key:
            columns.append(declared.network.column)
        assert all(has_privilege(name, "develop", "UPDATE", column) for column in columns)
    deleting = set()
    if declared.deletion is Deletion.PURGED:
        deleting.add("develop")
    if isinstance(declared.retention, Retention | Expires):
        deleting.update(("scheduler", "administer"))
    if declared.retention in (*Retention, Expires("calls"), Expires("trash")):
        deleting.add("operate")
    assert [right for right in deleting if not has_privilege(name, right, "DELETE")] == []


def names_in(declared: Declaration, table_rows: list[Row]) -> set[str]:
    """Return the values of the columns with the network and with names."""
    columns = {*declared.names, network_column(declared)} - {""}
    return {row[column] for row in table_rows for column in columns}


def wrong_names(before: Content, after: Content, old: str, new: str) -> list[str]:
    """Return the tables that have not followed a new name or kept the old one, as they declare."""
    wrong = []
    for name, declared in TABLES.items():
        own_before = of("mall", before[name])
        if isinstance(declared.renaming, Kept):
            is_right = keeps(own_before, after[name])
        else:
            expected = {text.replace(old, new) for text in names_in(declared, own_before)}
            others = of("bank", after[name])
            own_after = [row for row in after[name] if row not in others]
            is_right = bool(own_after) and names_in(declared, own_after) == expected
        if not is_right:
            wrong.append(name)
    return wrong


def test_renaming_of_a_network(store: Store) -> None:
    before = fill(store)
    secret = replace(store.secrets.list_secrets("mall")[0], network="market")
    store.renaming.network("mall", "market", [secret])
    after = content(store)
    assert wrong_names(before, after, "mall", "market") == []
    assert_bank_is_unchanged(before, after)


def test_renaming_of_a_processor(store: Store) -> None:
    before = fill(store)
    store.renaming.processor("mall", "parse", "read")
    after = content(store)
    assert wrong_names(before, after, "parse", "read") == ["trash"]  # it follows only networks
    assert_bank_is_unchanged(before, after)


def wrong_deletions(before: Content, after: Content, deleted: set[str]) -> list[str]:
    """Return the tables that should have lost the rows of `mall` and have not, or the reverse."""
    wrong = []
    for name in TABLES:
        own = of("mall", before[name])
        if name in deleted:
            is_right = bool(own) and not any(row in after[name] for row in own)
        else:
            is_right = keeps(own, after[name])
        if not is_right:
            wrong.append(name)
    return wrong


def test_deletion_of_a_network(store: Store) -> None:
    before = fill(store)
    store.flows.delete_network("mall")
    after = content(store)
    deleted = {declared.name for declared in catalogue.with_fate(Deletion.CASCADES)}
    assert wrong_deletions(before, after, {"network", *deleted}) == []
    assert_bank_is_unchanged(before, after)


def test_purge_of_a_network(store: Store) -> None:
    before = fill(store)
    store.flows.delete_network("mall", purge=True)
    after = content(store)
    deleted = {name for name in TABLES if not isinstance(TABLES[name].deletion, Kept)}
    deleted.remove("run_tag")  # its run has a timer
    assert wrong_deletions(before, after, deleted) == []
    assert_bank_is_unchanged(before, after)


def test_a_purged_canvas_is_kept_until_its_step_cannot_return(store: Store) -> None:
    fill(store)
    database = store._database
    never_ran = {"worker": "", "started_at": None, "status": CallStatus.CANCELLED}
    purged = Failure(type=PURGED, message="its queue was purged")
    step = stores.finished_commit("step", result=None, network="mall", failure=purged, **never_ran)
    store.traffic.recorder.commit([step])
    fails_at_step = "UPDATE canvas_failure SET call_id = 'step' WHERE canvas = 'mall-id'"
    database.run(lambda: database.execute(fails_at_step), Mode.WRITE)

    def canvases() -> set[str]:
        return {row["id"] for row in content(store)["canvas"]}

    store.flows.delete_network("mall", purge=True)
    assert canvases() == {"mall-id", "bank-id"}
    assert store.traffic.calls.delete(CallFilter(network="mall")) == 1
    assert canvases() == {"bank-id"}


@pytest.mark.slow
@pytest.mark.parametrize("age", [timedelta(days=5000), timedelta(0)], ids=["young", "old"])
def test_retention(store: Store, state_url: str, tmp_path: Path, age: timedelta) -> None:
    before = fill(store, socket="parse.removed")  # a join of a present socket keeps its values
    ages = [Age(kind=kind, seconds=age.total_seconds()) for kind in AGES]
    with open_control(load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})) as control:
        for _ in range(2):  # the first pass finds that a large value is unused
            retention.collect(control, ages, with_cancellations=True)
    after = content(store)
    if age:
        assert wrong_deletions(before, after, set()) == []
    else:
        deleted = {name for name in TABLES if not isinstance(TABLES[name].retention, Kept)}
        assert wrong_deletions(before, after, deleted) == []


@pytest.fixture
def empty(tmp_path: Path) -> Iterator[Store]:
    with closing(open_store(f"sqlite:///{tmp_path}/empty.db")) as opened:
        yield opened


@pytest.mark.slow
def test_backup_and_recovery(store: Store, empty: Store) -> None:
    before = fill(store)
    written: list[bytes] = []
    store.sent_messages.keep_sent("test")
    with closing(MessageSpool(stores.NOON)) as messages:
        store.dumps.back_up(written.append, messages, "0.0.0")
    store.sent_messages.forget_sent("test")
    empty.dumps.restore(iter(b"".join(written).decode().splitlines()), "backup")
    after = content(empty)
    for name, declared in TABLES.items():
        if declared.backup is Backup.RESTORED:
            assert keeps(before[name], after[name]), name
        elif declared.backup is Backup.EMPTIED:
            assert before[name], name
            assert after[name] == [], name
        elif declared is not catalogue.OUTBOX:  # its messages are those of a finished call
            assert len(after[name]) == len(before[name]), name


def test_scope_of_a_limited_reader(store: Store) -> None:
    everything = fill(store)
    visible = content(store.limit_to(["mall"]))
    for name, declared in TABLES.items():
        is_shared = isinstance(declared.network, NoNetwork) and declared.scope is None
        if is_shared or isinstance(declared.scope, Unfiltered):
            assert keeps(everything[name], visible[name]), name
        elif isinstance(declared.network, NoNetwork):
            assert visible[name] == [], name
        else:
            assert keeps(of("mall", everything[name]), visible[name]), name
            assert of("bank", visible[name]) == [], name
