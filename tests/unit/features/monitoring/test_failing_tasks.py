"""All views agree with a ledger about which tasks fail.

Each kind of failure meets each way of being called, in a task of its own. The tasks run in a local
flow beside the jobs of the scheduler, and the views are read at several times after the traffic.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from importlib import import_module
from itertools import product
from typing import Any, NamedTuple

import pytest

from flowctl import Context, LocalFlow, Retry
from flowctl.features.alerts.services import alerts
from flowctl.features.graph.drawing.cards import state
from flowctl.features.graph.views.graph_rendering import box_tone
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.jobs.stats import Sampler
from flowctl.features.monitoring.rules.live import ProcessorLive
from flowctl.features.monitoring.services import overview, status
from flowctl.features.monitoring.services.card_numbers import CardMeter
from flowctl.features.monitoring.services.task_loads import TaskMeter
from flowctl.model.states import ProcessorStatus
from flowctl.output.render.basics.tones import Tone
from flowctl.planning.health import Health
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from tests.unit.features.monitoring.test_cluster_metrics import scrape

pytestmark = pytest.mark.slow

CALLS = 6
"""Of each task."""
SOON, LATER, MUCH_LATER = 10, 45, 150
"""The seconds after the traffic at which the views are read."""


class Kind(NamedTuple):
    """How the calls of a task behave."""

    fails: Callable[[int, int], bool]
    """By the numbers of the call and of the attempt."""
    retries: int = 0
    wait: float = 1.0
    """Seconds before a retry."""
    polls: bool = False


KINDS = {
    "sound": Kind(lambda _call, _attempt: False),
    "broken": Kind(lambda _call, _attempt: True),
    "one_fails": Kind(lambda call, _attempt: call == 0),
    "exhausted": Kind(lambda _call, _attempt: True, retries=1),
    "retried_often": Kind(lambda _call, _attempt: True, retries=99, wait=25),
    "retried_late": Kind(lambda _call, _attempt: True, retries=3, wait=600),
    "one_flake": Kind(lambda call, attempt: (call, attempt) == (0, 1), retries=3),
    "one_waits": Kind(lambda call, _attempt: call == 0, retries=3, wait=600),
    "third_succeeds": Kind(lambda _call, attempt: attempt < 3, retries=3),
    "polls": Kind(lambda _call, _attempt: False, wait=100, polls=True),
}
WAYS = {
    "sent": ("{task}.s(number)", CALLS),
    "chain": ("begin.s(number).then({task})", CALLS),
    "map": (f"{{task}}.map(range({CALLS}))", 1),
    "omitted": (f"{{task}}.map(range({CALLS}), on_failure='omit')", 1),
    "caught": ("{task}.s(number).catch(rescue)", CALLS),
}
"""The composition that calls a task, and the number of its runs."""
TASKS = {f"{kind}_{way}": (kind, way) for kind, way in product(KINDS, WAYS)}


class Entry(NamedTuple):
    """An attempt in the ledger."""

    task: str
    run: str
    call: int
    second: int
    has_failed: bool
    is_last: bool


@dataclass
class Ledger:
    """What the functions have done."""

    second: int = 0
    entries: list[Entry] = field(default_factory=list)


ledger = Ledger()

MODULE = f"""
from typing import Any
from flowctl import App, Composition, Context, Failure
from {__name__} import behave
app = App("shop")
@app.task
def begin(number: int) -> int:
    return number
@app.task
def rescue(failure: Failure) -> int:
    return 0
"""
TASK = """
@app.task(context=True, retry={retry})
def {name}(context: Context, number: int) -> int:
    return behave("{name}", context, number)
@app.task
def start_{name}(number: int) -> Composition[Any]:
    return {composition}
"""


def source_of(name: str) -> str:
    kind, way = KINDS[TASKS[name][0]], TASKS[name][1]
    retry = {"max": kind.retries, "backoff": "1s", "cap": "1s"} if kind.retries else 0
    deadline = ".options(deadline='1h')" if kind.polls else ""
    return TASK.format(
        name=name, retry=retry, composition=WAYS[way][0].format(task=name) + deadline
    )


class NotYet(Retry):
    """A poll under the user's own name."""


def behave(name: str, context: Context, number: int) -> int:
    kind = KINDS[TASKS[name][0]]
    fails = kind.fails(number, context.attempt)
    is_last = not kind.polls and (not fails or context.attempt > kind.retries)
    ledger.entries.append(Entry(name, context.run_id, number, ledger.second, fails, is_last))
    if kind.polls:
        raise (NotYet if number % 2 else Retry)(after=kind.wait)
    if fails:
        error = ConnectionError("the bank is down")
        error.retry_after = kind.wait
        raise error
    return number


class Truth(NamedTuple):
    """What the ledger shows of a task; all but the first are of the last minute."""

    all_failed_attempts: int
    failed_attempts: int
    failed_runs: int
    is_failing: bool


def truth_of(name: str) -> Truth:
    way = TASKS[name][1]
    entries = [entry for entry in ledger.entries if entry.task == name]
    recent = [entry for entry in entries if entry.second > ledger.second - 60]
    failed = sum(entry.has_failed for entry in recent)
    final = [entry for entry in entries if entry.has_failed and entry.is_last and way != "caught"]
    runs = {entry.run for entry in final if entry in recent}
    latest = {entry.call: entry for entry in entries}.values()
    only_retries = all(entry.has_failed and not entry.is_last for entry in latest)
    has_dead_letters = bool(final) and way != "omitted"
    is_failing = has_dead_letters or bool(runs) or 2 * failed > len(recent) or only_retries
    return Truth(sum(entry.has_failed for entry in entries), failed, len(runs), is_failing)


def named_in(texts: list[str]) -> set[str]:
    return {word for text in texts for word in re.findall(r"\w+", text)} & TASKS.keys()


def is_failing(card: ProcessorLive) -> bool:
    """Return whether a card is red, and does not call a task idle whose calls are retried."""
    is_belied = card.retrying and state(card).wordings == ("idle",)
    return box_tone(card) is Tone.BAD and not is_belied


def failing_by_view(control: Control) -> dict[str, set[str]]:
    """Return the tasks that each view shows as failing."""
    cards = CardMeter().measure(control, control.store.flows.topology("shop")).overlay.sockets
    metrics = scrape(control).items()
    return {
        "top": named_in([t.name for t in TaskMeter().measure(control) if t.verdict == "failing"]),
        "graph": named_in([name for name, card in cards.items() if is_failing(card)]),
        "status": named_in(list(status.read(control).notes)),
        "overview": named_in([f.text for f in overview.read(control).findings if f.is_failure]),
        "metrics": {
            key[-1] for key, is_so in metrics if key[0] == "flowctl_task_failing" and is_so
        },
    }


class Look(NamedTuple):
    """The views and the truth at one time."""

    truths: dict[str, Truth]
    failing: dict[str, set[str]]
    alerted: set[str]
    problems: list[str]
    rows: dict[str, Any]
    metrics: dict[tuple[str, ...], float]


def look_at(control: Control) -> Look:
    return Look(
        {name: truth_of(name) for name in TASKS},
        failing_by_view(control),
        named_in([alert.sentence for alert in alerts.list_alerts(control)]),
        [finding.text for finding in overview.read(control).findings if finding.is_failure],
        {task.name: task for task in TaskMeter().measure(control)},
        scrape(control),
    )


@pytest.fixture(scope="module")
def looks(tmp_path_factory: pytest.TempPathFactory) -> dict[int, Look]:
    folder = tmp_path_factory.mktemp("failing")
    (folder / "failing_shop.py").write_text(MODULE + "".join(map(source_of, TASKS)))
    with pytest.MonkeyPatch.context() as patch, LocalFlow() as flow:
        patch.syspath_prepend(folder)
        shop = import_module("failing_shop")
        flow.load(shop.app)
        control = flow._control
        running = Health(status=ProcessorStatus.RUNNING, deployed=1, running=1)
        control.store.flows.record_health({("shop", "tasks"): running})
        flow.advance(0)  # the local scheduler copies the schedules, which a leader would forbid
        term = control.store.scheduling.acquire("test", 1e6).term
        snapshots = SnapshotReader(control, FlowCache(control), good_for=0)
        jobs = (
            Sampler(control, snapshots, term),
            AlertMonitor(control, snapshots, Adaptors(control, term), term),
        )
        jobs[0].run(control.clock.now())
        for name, (kind, way) in TASKS.items():
            is_direct = way == "sent" and not KINDS[kind].polls
            getattr(shop, name if is_direct else f"start_{name}").send_many(range(WAYS[way][1]))
        taken = {}
        for ledger.second in range(5, MUCH_LATER + 1, 5):
            flow.advance(5.1)
            for job in jobs:
                job.run(control.clock.now())
            if ledger.second in (SOON, LATER, MUCH_LATER):
                taken[ledger.second] = look_at(control)
        flow.failures()
        patch.setattr(flow, "_warn_of_retries", lambda: None)
    return taken


def failing_tasks(look: Look) -> set[str]:
    return {name for name, truth in look.truths.items() if truth.is_failing}


@pytest.mark.parametrize("second", [SOON, LATER, MUCH_LATER])
@pytest.mark.parametrize("view", ["top", "graph", "status", "overview", "metrics"])
def test_a_view_shows_exactly_the_failing_tasks(looks, view: str, second: int) -> None:
    assert not (wrong := looks[second].failing[view] ^ failing_tasks(looks[second])), " ".join(
        sorted(wrong)
    )


def test_the_tasks_that_keep_failing_have_alerts(looks) -> None:
    assert not (wrong := looks[MUCH_LATER].alerted ^ failing_tasks(looks[MUCH_LATER])), " ".join(
        sorted(wrong)
    )


@pytest.mark.parametrize("second", [SOON, MUCH_LATER])
def test_a_failing_task_is_one_problem_of_the_overview(looks, second: int) -> None:
    problems = looks[second].problems
    assert [name for name in TASKS if sum(name in named_in([text]) for text in problems) > 1] == []


@pytest.mark.parametrize("second", [SOON, LATER, MUCH_LATER])
def test_attempts_and_runs_are_counted(looks, second: int) -> None:
    look = looks[second]
    for name, truth in look.truths.items():
        row = look.rows[f"tasks.{name}"]
        total = look.metrics["flowctl_task_failed_attempts_total", "shop", "tasks", name]
        assert (name, total, row.failed_attempts, row.failed_runs) == (name, *truth[:3])
        assert look.metrics["flowctl_task_failed_runs", "shop", "tasks", name] == truth.failed_runs
