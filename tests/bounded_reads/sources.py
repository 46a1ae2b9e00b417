"""Fills each source of a list beyond the bounds of its readers.

Each item has a mark: a text that every list of such items shows, and that no other item has.
"""

import json
from collections.abc import Iterator, Sequence
from hashlib import blake2s
from typing import Any

from msgspec.structs import asdict, replace

from flowctl.features.alerts.services import stored_channels
from flowctl.model.addresses import trash_queue
from flowctl.model.calls.approvals import ApprovalRequest
from flowctl.model.calls.calls import Event
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import SchedulerBeat, WorkerBeat
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.networks.flow import NetworkSpec, Task
from flowctl.model.networks.library import LibraryEntry
from flowctl.model.networks.schedule import Schedule
from flowctl.model.states import CallStatus, WorkerStatus
from flowctl.services.access import secret_values, tokens
from flowctl.services.calls import keyed_schedules
from flowctl.services.networks import recipe_reading, recipes, sockets
from flowctl.services.queues import queues
from flowctl.state.db.rows import insert
from flowctl.state.db.tables import RolloutRow
from flowctl.state.db.traffic_tables import TrashRow
from flowctl.state.db.value_tables import StoredValueRow
from tests.support import approvals, stores
from tests.support.screen import Home


def _numbered(word: str, count: int) -> list[str]:
    return [f"{word}{number:04}" for number in range(count)]


def call_id(name: str) -> str:
    """Return an ID that is always the same; lists show its first 12 characters."""
    return blake2s(name.encode(), digest_size=16).hexdigest()


def _short_ids(word: str, count: int) -> list[str]:
    return [call_id(name)[:12] for name in _numbered(word, count)]


def _full(short_id: str) -> str:
    return short_id.ljust(32, "0")


_OBJECTS = 210
MARKS = {
    "failures": _short_ids("failure", 2100),
    "errors": ["RareError", "FloodError"],
    "printed": _numbered("printed", 1),
    "children": _short_ids("child", 60),
    "reports": _numbered("report", 60),
    "tags": _numbered("label", 60),
    "approvals": _short_ids("approval", 1010),
    "messages": _numbered("letter", 520),
    "events": _numbered("happening", 620),
    "changes": _numbered("alteration", 620),
    "versions": _numbered("edition", _OBJECTS),
    "schedules": _numbered("tenant", _OBJECTS),
    "joins": _numbered("pair", 1010),
    "values": _short_ids("value", 60),
    "rotated": _numbered("rotated", 1),
    "held": _short_ids("held", 210),
    "lines": _numbered("line", 4100),
    "trash": _numbered("wait", _OBJECTS),
    "rollouts": _numbered("network", _OBJECTS),
    **{
        kind: _numbered(kind.removesuffix("s"), _OBJECTS)
        for kind in (
            *("processors", "networks", "agents", "schedulers", "alerts", "channels"),
            *("gates", "datums", "waits", "tokens", "secrets", "contexts"),
            *("templates", "stores"),
        )
    },
}
"""The marks of each source, in the order in which its items are written."""
PARENT = call_id("parent")
"""A call with `children` and `reports`, whose run has the `tags` and the `held` calls."""
RARE_PLUG = "store.do-parse.do"
"""Only the oldest of the `failures` came through it."""
_CODE = {"code": "def do(x): return x\ndef both(left, right): return left"}
_SHOP = {
    "parse": {"source": _CODE, "sockets": {"do": "do"}},
    "store": {"source": _CODE, "sockets": {"do": "do", "pair": "both", "heap": "both"}},
    "review": {"type": "approval", "sockets": {"order": {}}},
    "desk": {"type": "approval", "sockets": {name: {} for name in MARKS["waits"]}},
}


def fill(home: Home) -> None:
    """Write all sources."""
    home.apply({"network": "shop", "processors": _SHOP})
    for write in (
        *(_objects, _fleet, _access, _versions, _schedules, _approvals, _messages, _joins),
        *(_templates, _stores, _trash, _rollouts, _failures, _family, _lines, _events, _changes),
    ):
        home.clock.pass_by(1)
        write(home)


def _objects(home: Home) -> None:
    names = MARKS["processors"]
    processors: dict[str, Any] = dict.fromkeys(names, _SHOP["parse"])
    processors |= {name: {"type": "gate", "sockets": {"item": {}}} for name in MARKS["gates"]}
    processors["rows"] = {"type": "data", "sockets": {n: {"json": 1} for n in MARKS["datums"]}}
    plugs = [f"rows.datum0000 -> {name}.do" for name in names]
    home.apply({"network": "wide", "processors": processors, "plugs": plugs})

    for name in MARKS["networks"]:
        stores.apply(home.control.store, NetworkSpec(name=name))


def _fleet(home: Home) -> None:
    store = home.control.store
    for name in MARKS["schedulers"]:
        beat = SchedulerBeat(holder=name, name=name, hostname="h", pid=9, release="0.9.0")
        store.schedulers.beat(beat, 10**9)

    for agent, name in zip(MARKS["agents"], MARKS["processors"], strict=True):
        task = Task(name="do", processor=name, module="m", arguments=(), source="")
        store.flows.save_tasks("wide", name, [task])
        stores.beat(store, agent, hostname=agent)
        place = {"network": "wide", "processor": name, "agent": agent, "deployment": f"{name}.d1"}
        store.fleet.place([Create(**place, concurrency=1)], term=None)
        store.fleet.beat_worker(
            WorkerBeat(
                **place, name=f"{agent}.wide.{name}.worker.1", pid=2**30, executors=1, busy=0,
                restarts=0, cpu_percent=1.0, memory=1, commit="", reason="", status=WorkerStatus.RUNNING,
            )
        )  # fmt: skip

    raised = [
        Alert(
            rule="queue-deep", kind="queue", network="shop", object=name, severity="warning",
            at=home.clock.now(), value=1.0, sentence=name,
        )
        for name in MARKS["alerts"]
    ]  # fmt: skip
    store.alerts.change(raised, [])


def _access(home: Home) -> None:
    control = home.control.for_user("cli")
    for name in MARKS["tokens"]:
        tokens.add(control, name, Role.VIEWER)

    for name in MARKS["secrets"]:
        control.store.secrets.save(secret_values.encrypt(control, "shop", name, "value"))

    for name in MARKS["channels"]:
        stored_channels.set_channel(control, name, f"slack+https://127.0.0.1/{name}")

    contexts = (f'[contexts.{name}]\nhome = "{home.folder}"\n' for name in MARKS["contexts"])
    home.settings.paths.config.write_text("".join(contexts))


def _templates(home: Home) -> None:
    recipe = stores.shop()
    for name in MARKS["templates"]:
        entry = LibraryEntry(
            name=name, version=0, description="", recipe=recipe, created_at=home.clock.now()
        )
        home.control.store.library.add(entry)


def _stores(home: Home) -> None:
    rows = [
        {"id": call_id(name), "store": f"/{name}", "size": 1, "networks": "", "is_complete": True}
        for name in MARKS["stores"]
    ]
    insert(home.control.store.values.database, StoredValueRow, rows)


def _trash(home: Home) -> None:
    place = {"at": home.clock.now(), "who": "ada@desk", "entry": 0}
    rows = [
        {"queue": trash_queue(origin, "0" * 8), "origin": origin, **place}
        for origin in (f"shop.desk.{name}" for name in MARKS["trash"])
    ]
    insert(home.control.store.journal.database, TrashRow, rows)


def _rollouts(home: Home) -> None:
    """Write one for each of many networks: a network keeps only a few."""
    rollouts = [
        Rollout(
            id=call_id(name), network=name, state=RolloutState.PROMOTED, share=10.0, version=2,
            previous={"parse": 1}, started_at=at, ended_at=at,
        )
        for name, at in _moments(home, MARKS["rollouts"])
    ]  # fmt: skip
    insert(home.control.store.rollouts.database, RolloutRow, [*map(asdict, rollouts)])


def _versions(home: Home) -> None:
    control = home.control.for_user("cli", "flowctl apply")
    for name in MARKS["versions"]:
        values = {"network": "tiny", "description": name, "processors": {}}
        recipe = recipe_reading.from_values(values, "test")
        recipes.apply(control.with_comment(name), recipes.plan(control, recipe))


def _schedules(home: Home) -> None:
    socket = sockets.find(home.control, "shop/parse.do")
    for key in MARKS["schedules"]:
        new = keyed_schedules.NewSchedule(key, Schedule(cron="@yearly", payload="1"))
        keyed_schedules.save(home.control, socket, new)


def _approvals(home: Home) -> None:
    """Let many calls wait at one socket, and then one at each of many sockets."""

    def request(id_: str, socket: str) -> ApprovalRequest:
        made = approvals.request(id_, run_id=id_)
        home.clock.pass_by(0.001)
        now = home.clock.now()
        held = replace(made.held, socket=f"shop.{socket}", queue=f"shop.{socket}", since=now)
        return replace(made, held=held, record=replace(made.record, socket=socket, **_at(now)))

    arrive = home.control.store.traffic.approvals.arrive
    arrive([request(_full(mark), "review.order") for mark in MARKS["approvals"]])
    arrive([request(call_id(mark), f"desk.{mark}") for mark in MARKS["waits"]])


def _messages(home: Home) -> None:
    queue = "shop.store.do"
    queues.ensure(home.control, [queue])
    home.control.broker.publish(
        [
            stores.outgoing(
                call_id(mark), queue, run_id=call_id(mark), body=json.dumps(mark).encode()
            )
            for mark in MARKS["messages"]
        ]
    )


def _joins(home: Home) -> None:
    def arrival(socket: str, key: str, id_: str) -> Arrival:
        value = stores.message(id_, argument="left")
        slot = Slot(socket=f"shop.{socket}", key=key, argument="left", message=value)
        call = stores.call(id_, run_id=id_, socket=socket, status=CallStatus.WAITING)
        return Arrival(slot=slot, call=call, mode="zip", needs=("left", "right"))

    arrive = home.control.store.traffic.joins.arrive
    arrive([arrival("store.heap", "", _full(mark)) for mark in MARKS["values"]])
    arrive([arrival("store.pair", key, call_id(key)) for key in MARKS["joins"]])


def _moments(home: Home, marks: Sequence[str]) -> Iterator[tuple[str, Any]]:
    """Yield each mark with a later time."""
    for mark in marks:
        home.clock.pass_by(0.001)
        yield mark, home.clock.now()


def _at(moment: Any) -> dict[str, Any]:
    return dict.fromkeys(("sent_at", "received_at", "started_at", "finished_at"), moment)


def _failures(home: Home) -> None:
    """Write runs of one failed call; only the oldest has the rare error, and has printed."""
    store = home.control.store
    commits = []
    for mark, at in _moments(home, MARKS["failures"]):
        is_oldest = not commits
        failure = Failure(type=MARKS["errors"][not is_oldest], message="no", traceback="")
        id_ = _full(mark)
        commits.append(
            stores.finished_commit(
                id_, run_id=id_, socket="parse.do", status=CallStatus.FAILED, failure=failure,
                result=None, plug=RARE_PLUG * is_oldest,
                output=MARKS["printed"][0] * is_oldest, **_at(at),
            )
        )  # fmt: skip
        store.tags.add([(id_, "batch", "a", "", "shop", "parse.do", id_)], at)
    store.traffic.recorder.commit(commits)


def _family(home: Home) -> None:
    store = home.control.store
    now = home.clock.now()
    common = {"run_id": PARENT, "socket": "store.do"}
    children = [
        stores.finished_commit(_full(mark), parent=PARENT, **common, **_at(at))
        for mark, at in _moments(home, MARKS["children"])
    ]
    store.traffic.recorder.commit([stores.finished_commit(PARENT, **common, **_at(now)), *children])

    place = {"socket": "shop.parse.do", "queue": "shop.parse.do", "since": now}
    waiting = (stores.message(_full(mark), run_id=PARENT, parent=PARENT) for mark in MARKS["held"])
    stores.hold(store, [HeldCall(message=one, reason=HoldReason.LIMIT, **place) for one in waiting])

    store.tags.add(
        [(PARENT, "item", tag, "", "shop", "store.do", PARENT) for tag in MARKS["tags"]], now
    )
    store.events.add(
        [
            Event(
                id=0,
                at=now,
                kind="call",
                object=PARENT,
                action="retried",
                note=mark,
                network="shop",
            )
            for mark in MARKS["reports"]
        ]
    )


def _lines(home: Home) -> None:
    """Write a log, whose oldest line is in its rotated file."""
    oldest, *others = (
        json.dumps({"at": at.isoformat(), "level": "info", "message": mark}) + "\n"
        for mark, at in _moments(home, MARKS["rotated"] + MARKS["lines"])
    )
    logs = home.settings.paths.logs
    (logs / "schedulerd.log.1").write_text(oldest)
    (logs / "schedulerd.log").write_text("".join(others))


def _events(home: Home) -> None:
    home.control.store.events.add(
        [
            Event(
                id=0,
                at=at,
                kind="processor",
                object="parse",
                action="status",
                note=mark,
                network="shop",
            )
            for mark, at in _moments(home, MARKS["events"])
        ]
    )


def _changes(home: Home) -> None:
    for mark, at in _moments(home, MARKS["changes"]):
        entry = Entry(
            at=at, who="ada@desk", interface="cli", command=f"flowctl scale {mark}", action="scale",
            network="shop", objects=("processor/parse",), result=mark,
        )  # fmt: skip
        home.control.store.journal.add(entry)
