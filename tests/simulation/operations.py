"""What operators do at a drawn moment of a flow. None of it may change what the flow computes."""

import io
import json
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from random import Random
from typing import Any, Protocol
from unittest.mock import patch

from flowctl.errors import RecipeError, Refused
from flowctl.features.backup.services import backups, task_files
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HeldQuery, HoldReason
from flowctl.model.cluster.retention import Age
from flowctl.model.networks.flow import JoinMode, OnFailure, PlugKind, PlugSpec
from flowctl.model.networks.naming import plug_name
from flowctl.model.states import TERMINAL, CallStatus, Desired
from flowctl.services import deletions
from flowctl.services.cluster import processors, socket_pauses
from flowctl.services.control import Control
from flowctl.services.networks import renaming, undo
from flowctl.services.queues import queues
from flowctl.services.records import retention
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.records.retention import expired_calls
from tests.simulation import operation_laws, trial
from tests.simulation.graph import HOME
from tests.simulation.recipes import Document

_ALL = 1_000_000


class Stage(Protocol):
    """The local run in which operations take place, while no call runs."""

    control: Control

    def recipe(self) -> Document:
        """Return a copy of the recipe that the network has now."""

    def run_scheduler(self) -> None:
        """Do what the scheduler does within seconds after an operation; no simulated time passes."""

    def restart_workers(self) -> None:
        """Replace all workers."""

    def work_a_little(self) -> None:
        """Run a few calls."""


class Operations:
    """Each public method without parameters is an operation."""

    def __init__(self, stage: Stage, random: Random, *, ends_with_retry: bool = False) -> None:
        self._ends_with_retry = ends_with_retry
        self._stage = stage
        self._random = random
        self.has_forgotten_records = False
        self.forgotten_calls: dict[str, Call] = {}
        """The ended calls as they were before each collection."""
        self.forgotten_runs: list[tuple[str, float, bool]] = []
        """Each run whose first call was deleted, the time, and whether another call was open on record."""
        self.released_retries: set[str] = set()
        """The held retries that were purged: they return in their order, and so without their backoff."""

    def _user(self) -> Control:
        """Return the `Control` of a new command."""
        return self._stage.control.for_user("cli", "flowctl")

    def _processor(self) -> str:
        spec = self._stage.control.store.flows.spec(HOME)
        return self._random.choice(sorted(processor.name for processor in spec.processors))

    def _undo(self, *, force: bool = False) -> None:
        self._stage.run_scheduler()
        undo.undo(self._user(), force=force)
        self._stage.run_scheduler()

    def gc(self) -> None:
        """Delete all records that retention could delete if the flow had paused for weeks.

        The user retries a failure that an error plug took within the retention time, or never.
        """
        control = self._stage.control
        failed = CallFilter(status=(CallStatus.FAILED,), limit=_ALL, all_records=True)
        handled = [call for call in control.store.traffic.calls.page(failed)[0] if call.outputs]
        runs = sorted({call.run_id for call in handled}) if self._ends_with_retry else []

        def expired_except_handled(*arguments: Any) -> list[Any]:
            return [*expired_calls(*arguments), CallRow.run_id.not_in(runs)]

        first = {call.id for call in self._records() if call.id == call.run_id}
        self.forgotten_calls |= {c.id: c for c in self._records() if c.status in TERMINAL}
        with (
            operation_laws.keeping_tags_and_keys(control),
            patch("flowctl.state.calls.calls.expired_calls", expired_except_handled),
        ):
            retention.collect(
                control, [Age(kind=kind, seconds=0) for kind in ("calls", "events", "samples")]
            )
        self.has_forgotten_records = True
        self._note_forgotten(first)

    def _records(self) -> list[Call]:
        return self._stage.control.store.traffic.calls.page(CallFilter(limit=_ALL))[0]

    def _note_forgotten(self, first_calls: set[str]) -> None:
        control = self._stage.control
        kept = self._records()
        gone = first_calls - {call.id for call in kept}
        unended = {call.run_id for call in kept if call.status not in TERMINAL}
        now = control.clock.now().timestamp()
        self.forgotten_runs += [(run, now, run in unended) for run in sorted(gone)]

    def pause(self) -> None:
        """Pause a processor or a single task, and resume it."""
        if self._random.random() < 0.3:
            self._pause_processor()
        else:
            self._pause_socket()

    def _pause_socket(self) -> None:
        """Let the other tasks work for a while, and end the pause by `resume` or by `undo`."""
        socket = self._random.choice(self._stage.control.store.flows.sockets(HOME))
        socket_pauses.request(self._user(), socket, Desired.PAUSED)
        self._stage.restart_workers()
        before = self._started_calls(socket.name)
        for _ in range(self._random.randint(1, 5)):
            self._stage.work_a_little()
        assert self._started_calls(socket.name) == before, f"{socket.name} ran while it was paused"
        if self._random.random() < 0.5:
            self._undo()
        else:
            socket_pauses.request(self._user(), socket, Desired.RUNNING)
        self._stage.restart_workers()

    def _started_calls(self, socket: str) -> set[tuple[str, object]]:
        own = CallFilter(network=HOME, socket=socket, limit=_ALL)
        calls = self._stage.control.store.traffic.calls.page(own)[0]
        return {(call.id, call.started_at) for call in calls if call.started_at and call.worker}

    def _pause_processor(self) -> None:
        address = f"{HOME}/{self._processor()}"
        for desired in (Desired.PAUSED, Desired.RUNNING):
            processors.request(self._user(), address, desired)
            self._stage.run_scheduler()

    def backup(self) -> None:
        """Replace everything by its backup."""
        file = io.BytesIO()
        with patch.object(
            task_files, "BEGIN", 0
        ):  # the simulated agent has no files, and is silent
            backups.write(self._user(), file.write, _ignore)
        file.seek(0)
        backups.restore(self._user(), file, "backup", replace=True, report=_ignore)
        self._stage.restart_workers()

    def rename_processor(self) -> None:
        """Work under another name for a while."""
        address = f"{HOME}/{self._processor()}"
        try:
            renaming.rename_processor(self._user(), address, "renamed", force=True)
        except Refused as refusal:  # a canvas has started while another processor had that name
            if "may still send a step" not in str(refusal):
                raise
        else:
            self._work_and_undo()

    def rename_network(self) -> None:
        """Work under another name for a while."""
        renaming.rename_network(self._user(), HOME, "renamed", force=True)
        self._work_and_undo()

    def move(self) -> None:
        """Let a function work in another processor for a while."""
        document = self._stage.recipe()
        named = document["processors"]
        sockets = sorted(
            (name, socket)
            for name, processor in named.items()
            if "source" in processor and not processor.keys() & {"type", "typed"}
            for socket in processor["sockets"]
        )
        if not sockets:
            return
        name, socket = self._random.choice(sockets)
        named["moved"] = named[name] | {"sockets": {socket: named[name]["sockets"].pop(socket)}}
        if not named[name]["sockets"]:
            del named[name]
        _keep_names_of_gathers(document, f"{name}.{socket}")
        text = json.dumps(document).replace(f'"{name}.{socket}"', f'"moved.{socket}"')
        try:
            trial.apply(self._user(), {HOME: json.loads(text)})
        except Refused:  # another network needs its name
            return
        self._work_and_undo()

    def _work_and_undo(self) -> None:
        self._stage.run_scheduler()
        self._stage.restart_workers()
        self._stage.work_a_little()
        self._undo(force=True)  # nobody sends meanwhile
        self._stage.restart_workers()

    def delete_processor(self) -> None:
        """Delete a processor with --force, and undo that."""
        self._delete("processor", f"{HOME}/{self._processor()}")

    def delete_network(self) -> None:
        """Delete the network with --force, and undo that."""
        self._delete("network", HOME)

    def _delete(self, kind: str, name: str, *, purge: bool = False) -> None:
        with suppress(Refused, RecipeError):  # a canvas, a gather or another network needs it
            deletion = deletions.prepare(self._user(), kind, name, force=not purge, purge=purge)
            with operation_laws.naming_removed_sockets(self._user()):
                list(deletion.carry_out())
            self._undo()
            self._stage.restart_workers()

    def purge(self) -> None:
        """Purge a queue, and undo that."""
        control = self._user()
        if names := [name for name in self._filled_queues(control) if self._waits_for_undo(name)]:
            name = self._random.choice(names)
            self._note_retries(name)
            with operation_laws.emptying(control, name):
                queues.purge(control, name)
            self._undo()

    def purge_processor(self) -> None:
        """Delete a processor with --purge, and undo that."""
        control = self._user()
        modes = {socket.spec.join.mode for socket in control.store.flows.sockets()}
        has_used_values = JoinMode.LATEST in modes  # a purge deletes them for good
        names = list(self._filled_queues(control))
        # Without its plugs, no gather or join waits for a purged value.
        has_tickets = any(
            item.gathers for name in names for item in queues.all_messages(control, name)
        )
        if not (has_used_values or has_tickets) and all(map(self._waits_for_undo, names)):
            self._note_retries()
            self._delete("processor", f"{HOME}/{self._processor()}", purge=True)

    def delete_socket(self) -> None:
        """Delete a socket with --force while its processor stays, and undo that."""
        sockets = self._stage.control.store.flows.sockets(HOME)
        counts = Counter(socket.processor for socket in sockets)
        if addresses := sorted(own.address for own in sockets if counts[own.processor] > 1):
            self._delete("socket", self._random.choice(addresses))

    def _note_retries(self, queue: str = "") -> None:
        query = HeldQuery(queue=queue, reason=HoldReason.RETRY)
        held = self._stage.control.store.traffic.held.calls(query)
        self.released_retries |= {call.message.id for call in held}

    def _waits_for_undo(self, queue: str) -> bool:
        """Return whether nothing follows from a purge, which is a failure, before its undo retries it.

        Otherwise a gather omits the value or fails, a canvas fails, or an approval asks again.
        """
        control = self._stage.control
        if control.store.traffic.held.calls(HeldQuery(queue=queue, reason=HoldReason.APPROVAL)):
            return False
        gathers = [plug.spec for plug in control.store.flows.plugs() if plug.spec.gather]
        all_wait = all(spec.on_failure is OnFailure.WAIT for spec in gathers)
        messages = queues.all_messages(control, queue)
        return not any(item.canvas or (item.gathers and not all_wait) for item in messages)

    @staticmethod
    def _filled_queues(control: Control) -> Iterator[str]:
        yield from queues.count_waiting(control, queues.model_queue_names(control))


NAMES = tuple(name for name in vars(Operations) if not name.startswith("_"))


def _keep_names_of_gathers(document: Document, socket: str) -> None:
    """Name the gathers at a socket, as `apply` advises: none is renamed while it holds values."""
    for plug in document["plugs"]:
        if "gather" in plug and socket in (plug["from"], plug["to"]):
            spec = PlugSpec(
                source=plug["from"],
                target=plug["to"],
                argument=plug.get("argument", ""),
                route=plug.get("route", ""),
                kind=PlugKind(plug.get("on", PlugKind.RESULT)),
            )
            plug.setdefault("name", plug_name(spec))


def _ignore(_text: str) -> None:
    pass
