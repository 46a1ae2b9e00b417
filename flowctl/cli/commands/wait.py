"""`wait`: wait for a condition on an object."""

import re
from collections.abc import Callable
from functools import partial
from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.text.formatting import one_line, plural
from flowctl.cli.frame.effects import Changes
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, warn_ignored
from flowctl.cli.frame.parameters import Targets, Timeout
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import RunId, is_id
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.output.presenters import kinds
from flowctl.output.render.basics.kinds import address
from flowctl.recipe.syntax.times import seconds
from flowctl.services import waiting
from flowctl.services.calls.stalled_calls import StallWatch
from flowctl.services.control import Control
from flowctl.services.object_names import words
from flowctl.services.runs.run_progress import RunProgress
lazy from flowctl.planning.rollout_reports import sentence
lazy from flowctl.services.calls import calls, queued
lazy from flowctl.services.cluster import health, processors
lazy from flowctl.services.networks import networks, rollouts
lazy from flowctl.services.queues import backlog, queues
lazy from flowctl.services.repairs import remedies, rollout_remedies

app = command_app()

_DEPTH = re.compile(r"depth<(=?)(\d+)")
_ENDS = ("ready", "done")
"""The conditions that a run, a call or a rollout meets by its end."""
_SUCCESSES = (RunStatus.DONE, CallStatus.FINISHED, CallStatus.JOINED, CallStatus.SUPERSEDED)
CONDITIONS = ("ready", "exists", "deleted", "empty", "depth<N", "done")


@app.command(
    "wait",
    Changes.NOTHING,
    epilog=(
        "flowctl wait run 3f9a1c 77b0e2 --exit-code --timeout 5m\n"
        "flowctl wait queue price.total --for 'depth<100'"
    ),
)
def wait(
    ctx: typer.Context,
    what: Targets,
    condition: Annotated[
        str,
        typer.Option("--for", help="Condition: ready, exists, deleted, empty, depth<N or done."),
    ] = "ready",
    timeout: Timeout = "",
    exit_code: Annotated[
        bool,
        typer.Option(
            "--exit-code",
            help="Exit with code 1 if the runs or calls have failed, were cancelled or have "
            "expired, and with 3 if they have succeeded in part.",
        ),
    ] = False,
) -> None:
    """Wait until objects are ready, or meet the condition given with --for.

    It ends with the reason if the condition cannot be met, as when a processor is in error.
    For a rollout it awaits the verdict: exit code 11 if it is withdrawn, 12 if undecided.
    """
    session = session_of(ctx)
    limit = seconds(timeout)
    _probe(condition)  # refuses an invalid one before the cluster is opened
    targets = address(what)
    if not (condition in _ENDS and any(kind in ("run", "call", "rollout") for kind, _ in targets)):
        warn_ignored(session.flags, {"--exit-code": exit_code}, "without the end of a run or call")
    statuses = []

    def report(sentence: str) -> None:
        print_message(session.flags, f"waiting: {sentence}")

    with session.control(timeout=limit) as control:
        for kind, name in targets:
            if not name:
                raise InvalidInput(f"which {kind}?", remedy=f"flowctl wait {kind} NAME")
            if kind == "rollout" and condition in _ENDS:
                outcome, document = _await_promotion(control, name, limit, report)
            else:
                outcome, document = _await(control, (kind, name), condition, limit, report)
                statuses += [document["status"]] if document else []
            show_done(session.flags, kind, name, outcome, document)
    if exit_code and not all(status in _SUCCESSES for status in statuses):
        is_partial = any(status in (*_SUCCESSES, RunStatus.PARTIAL) for status in statuses)
        raise typer.Exit(exit_codes.PARTIAL if is_partial else exit_codes.FAILED)


def _await(
    control: Control,
    target: tuple[str, str],
    condition: str,
    limit: float,
    report: Callable[[str], None],
) -> tuple[str, dict[str, object]]:
    """Return the last state as a sentence, and the JSON keys of a run or call that has ended."""
    kind, name = target
    check: Callable[[], waiting.ConditionState] = partial(_probe(condition), control, kind, name)
    until = partial(waiting.until, clock=control.clock, timeout=limit, on_change=report)
    if kind == "run" and condition in _ENDS:
        progress = RunProgress(control, name)
        outcome = until(partial(_once_recorded, control, progress.check, name))
        return outcome, _run_document(progress.state)
    if kind == "call" and condition in _ENDS:
        outcome = until(partial(_unless_stalled, StallWatch(control), check, name))
        return outcome, {"status": calls.find(control, name).status}
    return until(check), {}


def _await_promotion(
    control: Control, name: str, limit: float, report: Callable[[str], None]
) -> tuple[str, dict[str, object]]:
    """Return the same as `_await` for a rollout; raises as `rollouts.require_promotion` does."""
    rollout = rollouts.await_verdict(control, rollouts.find(control, name), limit, report)
    rollouts.require_promotion(
        [rollout], can_retry=rollout_remedies.has_calls_to_retry(control, rollout)
    )
    return sentence(rollout), {"status": rollout.state}


def _run_document(state: RunState | None) -> dict[str, object]:
    """Return the keys for a run that has ended; without a state, its first call did not run."""
    state = state or RunState(id=RunId(""), cancelled=1)
    return {
        "status": state.status,
        "finished": state.finished,
        "failed": state.failed,
        "partial": bool(state.omitted),
        "unrecorded": [],  # a key of released versions
    }


Probe = Callable[[Control, str, str], waiting.ConditionState]


def _probe(condition: str) -> Probe:
    """Return the function that checks a condition of `--for`."""
    if match := _DEPTH.fullmatch(condition):
        most = int(match[2]) - (0 if match[1] else 1)
        return lambda control, _kind, name: _depth(control, name, most)

    known: dict[str, Probe] = {
        "ready": _ready,
        "exists": lambda control, kind, name: _exists(control, kind, name, should_exist=True),
        "deleted": lambda control, kind, name: _exists(control, kind, name, should_exist=False),
        "empty": lambda control, _kind, name: _depth(control, name, 0),
        "done": _check_done,
    }

    if condition not in known:
        raise InvalidInput(
            f'invalid condition "{condition}"', remedy="use one of " + ", ".join(CONDITIONS)
        )
    return known[condition]


def _ready(control: Control, kind: str, name: str) -> waiting.ConditionState:
    if kind == "processor":
        processor = processors.find(control, name)
        state = health.check_processors(control, [(processor.network, processor.name)])
        return (
            health.check_progress(control, processor.network, processor.name)
            if state.done
            else state
        )

    if kind == "network":
        networks.find(control, name)
        state = health.check_network(control, name)
        if not state.done:
            return state
        return waiting.ConditionState(True, f"{words(control, name).network} {name} is ready")

    if kind == "call":
        return _check_done(control, kind, name)

    document = kinds.polled_sheet(control, kind, name).document
    status = str(document.get("status", "running"))
    state = waiting.ConditionState(status == "running", f"{kind} {name} is {status}")

    # An agent that is lost or stopped may be about to start, which is what one waits for.
    is_failed = status in ("error", "failed", "lost") and kind != "agent"
    if is_failed or status == "paused" or document.get("desired", "running") != "running":
        reason = f": {health.first_line(why)}" if (why := str(document.get("reason", ""))) else ""
        remedy = f"flowctl show {kind} {name}"
        # Waiting will not help: if this state lasts `GRACE` seconds, the wait ends with its reason.
        return waiting.ConditionState(state.done, state.sentence + reason, remedy, waiting.GRACE)
    return state


def _exists(
    control: Control, kind: str, name: str, *, should_exist: bool
) -> waiting.ConditionState:
    try:
        kinds.polled_sheet(control, kind, name)
    except NotFound as error:
        return waiting.ConditionState(
            not should_exist, error.message if should_exist else f"{kind} {name} does not exist"
        )
    return waiting.ConditionState(should_exist, f"{kind} {name} exists")


def _depth(control: Control, name: str, most: int) -> waiting.ConditionState:
    full = queues.find(control, name)
    depth = backlog.depths(control, [full]).get(full)
    total = depth.total if depth else 0
    running = depth.unacked if depth else 0
    state = waiting.ConditionState(total <= most, f"{full} contains {plural(total, 'message')}")
    needs_consumer = total - running > most  # running calls end in any case
    return health.with_consumer(control, full, state) if needs_consumer else state


def _check_done(control: Control, kind: str, name: str) -> waiting.ConditionState:
    if kind != "call":
        raise InvalidInput(
            f"condition done does not apply to a {kind}", remedy="give a call or a run"
        )

    def check() -> waiting.ConditionState:
        call = calls.find(control, name)
        return waiting.ConditionState(
            call.status in TERMINAL,
            f"call {name} {_describe_status(call)}",
            find_remedy=partial(remedies.of_wait, control, name),
        )

    return _once_recorded(control, check, name)


def _describe_status(call: Call) -> str:
    if call.status is CallStatus.FAILED and call.failure:
        return f"has failed: {call.failure.type}: {one_line(call.failure.message, 200)}"
    return "is done" if call.status is CallStatus.FINISHED else f"is {call.status}"


def _unless_stalled(
    stall: StallWatch, check: Callable[[], waiting.ConditionState], name: str
) -> waiting.ConditionState:
    """Return the result of `check`; `stall` raises if the processor of the call cannot run it."""
    if not (state := check()).done:
        stall.check_call(name)
    return state


def _once_recorded(
    control: Control, check: Callable[[], waiting.ConditionState], name: str
) -> waiting.ConditionState:
    """Return the result of `check`; keep waiting without a record: a queued call may have none."""
    try:
        return check()
    except NotFound as error:
        unrecorded = calls.NO_RECORD if is_id(name) else error.message
        return waiting.ConditionState(
            False,
            queued.delay_of(control, name) or unrecorded,
            find_remedy=partial(remedies.of_wait, control, name),
        )
