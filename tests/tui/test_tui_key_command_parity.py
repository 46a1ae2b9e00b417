"""Every key that changes something does what its shown command does, and leaves the same trace.

One filled home is copied for each action: in one copy the key's act is carried out, in the other the
command that the screen shows is run by the command line. What people wrote, what is wanted, what waits
and what the journal says must be the same. An undo must lead back.
"""

import contextlib
import re
import shlex
import shutil
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl import __version__
from flowctl.base.config.settings import load
from flowctl.cli import app as shell
from flowctl.errors import FlowError, Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.model.networks.webhooks import Webhook
from flowctl.model.states import AgentStatus, CallStatus, Desired
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.listing import board
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.calls.failures import failures as failures_view
from flowctl.services import change_log
from flowctl.services.calls import cancellations
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.services.networks import (
    applying,
    canary_choice,
    recipe_reading,
    recipes,
    rollouts,
    undo,
)
from flowctl.services.queues import queues, trash
from flowctl.services.repairs import failures
from flowctl.state.calls.settlements import Repair, Settlement
from flowctl.tui.core.actions import Action
from flowctl.tui.core.targets import Target
from flowctl.tui.registry import registry
from tests.support import approvals, sample_cluster, screen, stores

REGISTRY = registry()
DEEDS = [action for action in REGISTRY if action.effect is not None]
ARGUMENTS = {
    "processor.scale": "+2",
    **dict.fromkeys(("processor.rename", "processor.copy"), "another"),
    **dict.fromkeys(("network.rename", "network.copy"), "another"),
    "queue.move": "orders.store.save",
    "message.move": "orders.store.save",
    "schedule.set": "every 5m",
    "schedule.overlap": "skip",
    "schedule.backfill": "2026-01-01 to 2026-01-02",
    "call.again": '{"n": 2}',
}
OPPOSITES = {
    "processor.resume": "processor.pause",
    "agent.resume": "agent.drain",
    "socket.resume": "socket.pause",
}
_ID = re.compile(r"[0-9a-f]{32}|(?<=trash\.)[\w-]+|\d{4}-\d\d-\d\dT[\d:.]+Z?")


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A home in the middle of its day."""
    folder: Path = tmp_path_factory.mktemp("twins") / "filled"
    with screen.home(folder) as made:
        sample_cluster.fill(made.control)
        _more(made.control)
    return folder


def _upgrade_daemons(control: Control) -> None:
    """Give the daemons of the sample this release; older ones would refuse a backfill."""
    for agent in control.store.fleet.agents():
        state = {"slots": agent.slots, "status": agent.status, "resources": agent.resources}
        stores.beat(control.store, agent.name, version=__version__, **state)
    for name, host in (("s1", "h1"), ("s2", "h2")):
        beat = SchedulerBeat(holder=name, name=name, hostname=host, pid=900, release=__version__)
        control.store.schedulers.beat(beat, 10**9)


def _more(control: Control) -> None:
    """Add a lost host, a paused processor and socket, two versions, a running call, an approval, and failures.

    One failure is to retry, one of a cancelled run, one ran again.
    """
    control.store.flows.request("shop", "store", Desired.PAUSED)
    control.store.flows.pause_socket("shop", "parse.tick", paused=True)
    for amount in ("+1", "+1"):
        processors.scale(control.for_user("cli", "flowctl scale"), "shop/parse", amount)
    stores.beat(control.store, "h4", status=AgentStatus.LOST)
    _upgrade_daemons(control)
    running = stores.call("a" * 32, network="shop", status=CallStatus.RUNNING, finished_at=None)
    control.store.traffic.recorder.begin([running])
    failure = Failure(type="ValueError", message="no price", traceback="")
    ended = [
        stores.finished_commit("b" * 32, network="shop", run_id="b" * 32),
        *(
            stores.finished_commit(
                name * 32,
                network="shop",
                run_id=name * 32,
                status=CallStatus.FAILED,
                failure=failure,
            )
            for name in "cde"
        ),
        stores.finished_commit("f" * 32, network="shop", run_id="e" * 32, replays="e" * 32),
    ]
    for finished in ended:
        finished.given = keep(Value(b'{"n": 1}'))
    control.store.traffic.recorder.commit(ended)
    control.store.traffic.settlements.add([Settlement("e" * 32, Repair.RETRIED, "f" * 32)])
    cancellations.request_run(control, "d" * 32)
    shop = control.store.flows.spec("shop")
    review = stores.processor("review", "order")
    review = structs.replace(
        review, sockets=(structs.replace(review.sockets[0], webhook=Webhook()),)
    )
    stores.apply(control.store, structs.replace(shop, processors=(*shop.processors, review)))
    control.store.traffic.approvals.arrive([approvals.request("1" * 32)])
    _rollouts(control.for_user("cli", "flowctl apply"))


def _rollouts(control: Control) -> None:
    """Add a withdrawn canary with a failed call, and an active one."""
    for number in range(3):
        source = f"{{code: 'def f(x): return {number}'}}"
        text = f"{{network: trial, processors: {{p: {{source: {source}, sockets: {{f: f}}}}}}}}"
        plans = applying.plan(control, [recipe_reading.parse_recipe(text, "trial.yaml", Path("/"))])
        recipes.apply(control, canary_choice.with_canaries(control, plans, "10%")[0])
        if number == 1:
            rollouts.end(control, "trial", RolloutState.WITHDRAWN)
    failed = stores.finished_commit(
        "2" * 32, network="trial", socket="p.f", run_id="2" * 32, version=2, status=CallStatus.FAILED,
        failure=Failure(type="KeyError", message="x"),
    )  # fmt: skip
    failed.given = keep(Value(b"1"))
    control.store.traffic.recorder.commit([failed])


Opened = Callable[[str], contextlib.AbstractContextManager[Control]]


@pytest.fixture
def twin(filled: Path, tmp_path: Path) -> Opened:
    """Opens a copy of the filled home, by name; the copy is made at the first time."""

    @contextlib.contextmanager
    def open_home(name: str) -> Iterator[Control]:
        folder = tmp_path / name
        if not folder.exists():
            shutil.copytree(filled, folder)
        settings = load({"FLOWCTL_HOME": str(folder)})
        with open_control(settings, name="test", clock=screen.StillClock()) as control:
            yield control

    return open_home


def targets(control: Control, action: Action) -> Iterator[Target]:
    """Give the objects that an action fits, as the views know them."""
    for kind in sorted(action.kinds):
        for target in all_targets(control, kind):
            if action.when is None or action.when(target):
                yield target


def all_targets(control: Control, kind: str) -> Iterator[Target]:
    """Give all objects of a kind."""
    if kind == "message":
        for queue in ("orders.mail.send.dead", "orders.parse.rows-enrich.one"):
            for message in queues.peek(control, queue, limit=2):
                document = {"queue": queue, "id": message.id}
                yield Target("message", message.id, queue.partition(".")[0], document)
        return
    if kind == "failure":
        table = failures_view(failures.groups(control, ""), control.clock.now())
    else:
        table = kinds.page(control, kind, Selection(rows=200, network=""))
    for row in board(table).rows:
        yield Target(kind, row.name, row.network, row.document)


def desired_state(control: Control) -> dict[str, Any]:
    """Return all that people can change, without ids and times."""
    store = control.store
    names = sorted(network.name for network in store.flows.networks())
    held = {
        row.name: row.ready for row in [*queues.list_queues(control), *trash.list_trash(control)]
    }
    # A restored message has a record where it had none, and waits as before.
    started = CallFilter(status=tuple(set(CallStatus) - {CallStatus.QUEUED}))
    recorded = kinds.page(control, "call", Selection(rows=1000, calls=started)).items
    found = {
        "networks": {name: builtin(store.journal.desired_state(name)) for name in names},
        "paused": [socket.queue for socket in store.flows.sockets() if socket.paused],
        "agents": {agent.name: str(agent.requested_status) for agent in store.fleet.agents()},
        "queues": {name: ready for name, ready in held.items() if ready},
        "calls": Counter(f"{call['socket']} {call['status']}" for call in recorded),
        "cancelled": len(store.traffic.cancels.cancelled_after(0)[1]),
    }
    return normalize(found)


def normalize(value: Any) -> Any:
    """Return a value without ids and moments; JSON in texts may be spaced in any way."""
    if isinstance(value, dict):
        return {normalize(key): normalize(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [normalize(item) for item in value]
    return _ID.sub("*", value).replace('": ', '":') if isinstance(value, str) else value


def journal_since(control: Control, after: int) -> list[Any]:
    """Return what the journal says since an entry."""
    found = [entry for entry in change_log.history(control, limit=500) if entry.id > after]
    return [
        normalize((entry.action, entry.network, entry.objects, entry.result, entry.command))
        for entry in reversed(found)
    ]


def last(control: Control) -> int:
    """Return the number of the newest entry of the journal."""
    return max((entry.id for entry in change_log.history(control, limit=500)), default=0)


def act(control: Control, action: Action, target: Target) -> str:
    """Do what the key does, and return the command that it shows."""
    assert action.effect is not None
    argument = ARGUMENTS.get(action.id, "")
    command = action.effect.command(target, argument)
    action.effect.act(control.for_user("ui", command), target, argument)
    return command


def run_command(command: str, home: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Run a command as a person does who copies it, without a terminal."""
    words = shlex.split(command)
    assert words[0] == "flowctl"
    monkeypatch.setenv("FLOWCTL_HOME", str(home))
    monkeypatch.setattr(sys, "argv", words)
    return shell._run_guarded(shell.typer.main.get_command(shell.app), words[1:])


def prepare_target(action: Action, control: Control) -> Target:
    """Return an object that an action fits; where none is as it must be, its opposite makes one so."""
    found = next(targets(control, action), None)
    if found is None:
        opposite = REGISTRY[OPPOSITES[action.id]]
        act(control, opposite, next(targets(control, opposite)))
        found = next(targets(control, action))
    return found


def workable(action: Action, twin: Opened) -> Target:
    """Return the first object that the action changes, tried in a copy that is thrown away."""
    reasons = []
    with twin("search") as control:
        prepare_target(action, control)
        candidates = list(targets(control, action))
    for number, target in enumerate(candidates):
        with twin(f"try-{number}") as control:
            prepare_target(action, control)
            before, first = desired_state(control), last(control)
            try:
                act(control, action, target)
            except FlowError as error:
                reasons.append(f"{target.kind} {target.address}: {error.message}")
            else:
                if journal_since(control, first) or desired_state(control) != before:
                    return target
                reasons.append(f"{target.kind} {target.address}: there is nothing to do")
    raise AssertionError(f"{action.id} fits nothing: {reasons}")


WITHDRAWING = ("network.delete", "version.restore")
"""They withdraw the running canary, so their undo leads back to the stable version."""


@pytest.mark.slow
@pytest.mark.parametrize("action", DEEDS, ids=lambda action: action.id)
def test_a_key_and_its_command_do_the_same_and_undo_leads_back(
    action: Action,
    twin: Opened,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    target = workable(action, twin)
    with twin("keyed") as control:
        prepare_target(action, control)
        before, first = desired_state(control), last(control)
        command = act(control, action, target)
        by_key, journal_by_key = desired_state(control), journal_since(control, first)
    with twin("typed") as control:
        prepare_target(action, control)
    code = run_command(command, tmp_path / "typed", monkeypatch)
    assert code == 0, f"{command}\n{capfd.readouterr().err}"
    with twin("typed") as control:
        assert desired_state(control) == by_key
        assert journal_since(control, first) == journal_by_key
    assert journal_by_key or by_key != before, "it leaves no trace"
    with twin("keyed") as control:
        entries = [entry for entry in change_log.history(control, limit=500) if entry.id > first]
        if not entries or not all(entry.can_be_undone for entry in entries):
            return
        user = control.for_user("ui", "flowctl undo")
        if action.id == "rollout.abort":
            with pytest.raises(Refused, match="would give its code all runs"):
                undo.undo(user)
            return
        undo.undo(user)
        undone = desired_state(control)
    if action.id in WITHDRAWING:
        with twin("stable") as control:
            abort = REGISTRY["rollout.abort"]
            act(control, abort, prepare_target(abort, control))
            before = desired_state(control)
    assert undone == before, "undo does not lead back"
