"""Purged messages come back byte for byte and in order; nothing that is cut off loses any."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import Conflict, Refused
from flowctl.model.addresses import is_trash
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.journal import Shift
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.services import change_log
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks, recipe_reading, recipes, renaming, undo
from flowctl.services.queues import backlog, queues, trash
from tests.support.stores import apply, message, migrate, processor

MANY = 10_000


@pytest.fixture
def home(tmp_path: Path, broker_url: str, name: Callable[[str], str]) -> dict[str, str]:
    """The environment of a process that shares state and broker with the test."""
    return {
        "FLOWCTL_HOME": str(tmp_path / "home"),
        "HOME": str(tmp_path),
        "FLOWCTL_BROKER": broker_url,
        "SHOP": f"s{name('x').partition('.')[0]}",
    }


@pytest.fixture
def control(home: dict[str, str]) -> Iterator[Control]:
    settings = load(home)
    settings.paths.make()
    with open_control(settings) as opened:
        migrate(opened.store)
        apply(opened.store, NetworkSpec(name=home["SHOP"], processors=(processor("p", "s"),)))
        yield opened
        trash.expire(opened, None)
        queues.delete_all(opened, [queue_of(home), f"{queue_of(home)}.dead"])
        trash.expire(opened, None)


def queue_of(home: dict[str, str]) -> str:
    return f"{home['SHOP']}.p.s"


def me(control: Control) -> Control:
    return control.for_user("cli", "flowctl test")


def fill(control: Control, queue: str, count: int) -> list[Message]:
    """Messages of many sizes, some of them no text."""
    queues.ensure(control, [queue])
    for begin in range(0, count, 500):
        several = [
            message(f"m{number}", body=bytes([number % 256]) * (number % 97), run_id=f"r{number}")
            for number in range(begin, min(begin + 500, count))
        ]
        control.broker.publish([Outgoing(queue=queue, message=item) for item in several])
    return waiting_messages(control, queue)


def waiting_messages(control: Control, queue: str) -> list[Message]:
    """All that waits; whether it moved before may be told, and is no part of the message."""
    return [replace(item, again=False) for item in queues.peek(control, queue, limit=MANY)]


@pytest.mark.slow
def test_ten_thousand_messages_are_restored_unchanged(
    control: Control, home: dict[str, str]
) -> None:
    queue = queue_of(home)
    before = fill(control, queue, MANY)
    assert len(before) == MANY
    assert queues.purge(me(control), queue) == MANY
    assert queues.peek(control, queue) == []
    (row,) = trash.list_trash(control)
    assert (row.owner, row.ready) == (queue, MANY)
    assert is_trash(row.name)
    assert row.name not in kinds.page(control, "queue").names
    assert row.name in kinds.page(control, "queue", Selection(trash=True)).names
    undo.undo(me(control))
    assert waiting_messages(control, queue) == before
    assert trash.list_trash(control) == []
    assert row.name not in control.broker.depth([row.name])


def test_single_messages_are_restored(control: Control, home: dict[str, str]) -> None:
    queue = queue_of(home)
    before = fill(control, queue, 5)
    assert queues.remove(me(control), queue, ["m1", "m3"]) == 2
    assert [item.id for item in queues.peek(control, queue)] == ["m0", "m2", "m4"]
    undo.undo(me(control))
    assert [item.id for item in queues.peek(control, queue)] == ["m0", "m2", "m4", "m1", "m3"]
    assert sorted(waiting_messages(control, queue), key=lambda item: item.id) == before


def test_moved_messages_can_be_moved_back_while_still_queued(
    control: Control, home: dict[str, str]
) -> None:
    queue, other = queue_of(home), f"{queue_of(home)}.dead"
    before = fill(control, queue, 3)
    assert queues.move(me(control), queue, other, []) == 3
    undo.undo(me(control))
    assert waiting_messages(control, queue) == before
    queues.move(me(control), queue, other, ["m1"])
    queues.remove(control, other, ["m1"], for_good=True)
    with pytest.raises(Conflict, match="1 message of change"):
        undo.undo(me(control))


def test_interrupted_move_can_be_undone(control: Control, home: dict[str, str]) -> None:
    queue, other = queue_of(home), f"{queue_of(home)}.dead"
    before = fill(control, queue, 4)
    queues.ensure(control, [other])
    shift = Shift(source=queue, target=other, ids=tuple(item.id for item in before))
    change_log.begin(me(control), "move", "flowctl queue move", shift)
    backlog.move(control, queue, other, ids=["m0", "m2"])  # and here it was killed
    undo.undo(me(control))
    assert sorted(waiting_messages(control, queue), key=lambda item: item.id) == before
    assert queues.peek(control, other) == []


def test_deleted_network_is_restored_with_its_messages(
    control: Control, home: dict[str, str]
) -> None:
    queue = queue_of(home)
    before = fill(control, queue, 3)
    networks.delete(me(control), home["SHOP"], purge=True)
    assert not control.broker.depth([queue])
    undo.undo(me(control))
    assert waiting_messages(control, queue) == before


@pytest.mark.slow
def test_a_new_network_gets_no_message_of_a_deleted_one(
    control: Control, home: dict[str, str]
) -> None:
    name, queue = home["SHOP"], queue_of(home)
    before = fill(control, queue, 3)
    control.store.timers.add([Outgoing(queue=queue, message=message("late"), delay=3600)])
    spec = control.store.flows.spec(name)
    networks.delete(me(control), name, force=True)

    left = f"a deleted {name} has left 4 messages in {queue}"
    apply(control.store, replace(spec, name=f"{name}x"))
    with pytest.raises(Refused, match=left):
        renaming.rename_network(me(control), f"{name}x", name)

    planned = recipes.plan(me(control), recipe_reading.from_spec(spec))
    recipes.apply(me(control), planned)
    assert left in " ".join(planned.warnings)
    assert queues.count_waiting(control, [queue]) == {}
    assert control.store.limit_to([name]).journal.trash() == []

    undo.undo(me(control))
    assert waiting_messages(control, queue)[:3] == before
    assert queues.count_waiting(control, [queue]) == {queue: 4}


def test_permanently_deleted_messages_are_gone(control: Control, home: dict[str, str]) -> None:
    queue = queue_of(home)
    fill(control, queue, 3)
    assert queues.remove(me(control), queue, ["m0"], for_good=True) == 1
    assert queues.purge(me(control), queue, for_good=True) == 2
    assert trash.list_trash(control) == []
    with pytest.raises(Refused, match="cannot be undone"):
        undo.undo(me(control), change_log.history(control)[0].id)


def test_trash_is_emptied_after_its_retention(control: Control, home: dict[str, str]) -> None:
    queue, now = queue_of(home), control.clock.now()
    fill(control, queue, 2)
    queues.purge(me(control), queue)
    assert trash.expire(control, now - timedelta(hours=24)) == 0
    assert trash.expire(control, now + timedelta(hours=1)) == 1
    with pytest.raises(Conflict, match="its trash was emptied"):
        undo.undo(me(control))


@pytest.mark.slow
@pytest.mark.parametrize("point", ["trash.recorded", "trash.moved", "trash.returned"])
def test_kill_during_the_operation_loses_nothing(
    control: Control, home: dict[str, str], point: str
) -> None:
    queue = queue_of(home)
    before = fill(control, queue, 50)
    code = _run(home | {"FLOWCTL_FAILPOINT": f"{point}:kill"}, "purge")
    if point == "trash.returned":
        assert code == 0
        code = _run(home | {"FLOWCTL_FAILPOINT": f"{point}:kill"}, "undo")
    assert code == -signal.SIGKILL
    entry = next(entry for entry in change_log.history(control) if entry.action == "purge")
    undo.undo(me(control), entry.id)
    assert waiting_messages(control, queue) == before
    assert trash.list_trash(control) == []


_PROGRAM = """
import os, sys
from flowctl.services.queues import queues
from flowctl.services.networks import undo
from flowctl.services.control import open_control
from flowctl.base.config.settings import load
with open_control(load()) as control:
    control = control.for_user("cli", "flowctl test")
    if sys.argv[1] == "purge":
        queues.purge(control, os.environ["SHOP"] + ".p.s")
    else:
        undo.undo(control)
"""


def _run(environ: dict[str, str], act: str) -> int:
    done = subprocess.run(
        [sys.executable, "-c", _PROGRAM, act],
        env=os.environ | environ,
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
    )
    assert done.returncode in (0, -signal.SIGKILL), done.stderr
    return done.returncode
