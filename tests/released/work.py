"""The work in the stored installations: how a release leaves it, and how it must end.

The stored files contain the results of these definitions. After a change of one, write the files of
all releases again; a new kind of work only needs `since`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.released.table import ROWS, Release

NETWORK = "stored"
DELAY = 150
"""Seconds that delays, retries and held calls wait: longer than writing an installation takes."""
FOREVER = "36000d"
SECRET = "not-a-real-secret"
LARGE_WORDS = 300_000

Command = tuple[str, ...]
INPUT: Mapping[str, str] = {f"{NETWORK}/token": SECRET, "work.large": "word " * LARGE_WORDS}
"""The standard input of the commands that contain one of these words."""


@dataclass(frozen=True, kw_only=True)
class Work:
    """One kind of work. Runs are lines of the ledger of `functions.py`."""

    name: str
    since: str = "0.1.0"
    sockets: Mapping[str, Any] = field(default_factory=dict)
    """Sockets of the processor `work`, as in a recipe."""
    tasks: Sequence[str] = ()
    """Tasks of the processor `steps`; several kinds of work may name the same."""
    task_keys: Mapping[str, Any] = field(default_factory=dict)
    """The keys in the recipe of those of them that have any."""
    plugs: Sequence[Any] = ()
    while_up: Sequence[Command] = ()
    """Commands of the release while its daemons run."""
    while_down: Sequence[Command] = ()
    """Commands of the release after its daemons have stopped."""
    programs: Sequence[str] = ()
    """Python code that the release runs after these, with the names of `waits.py`."""
    earlier_runs: Sequence[str] = ()
    """What runs on the daemons of the release."""
    queued: Mapping[str, int] = field(default_factory=dict)
    """Ready, delayed and held messages that the release leaves, by queue."""
    joins: Mapping[str, dict[str, int]] = field(default_factory=dict)
    """Values that it leaves in joins and gathers, by socket and argument."""
    held: Mapping[str, int] = field(default_factory=dict)
    """Calls that it leaves held, by socket."""
    schedules: Mapping[str, str] = field(default_factory=dict)
    """Run-time schedules that it leaves, as `TASK:KEY`, with their status in the end."""
    tag_requests: Sequence[str] = ()
    """Requests by tags that it leaves unfinished, as action and selector."""
    failed: Sequence[str] = ()
    """The sockets of the calls that it leaves failed."""
    resume: Sequence[Command] = ()
    """Commands of the present code that the work waits for."""
    later_runs: Sequence[str] = ()
    """What runs on the present daemons."""
    results: Mapping[str, list[Any]] = field(default_factory=dict)
    """The results of all finished calls in the end, by socket."""


_DELAY = f"{DELAY}s"
_DUE = f"datetime.now(UTC) + timedelta(seconds={DELAY})"
_KEYED = ("send", "work.finished", "1", "--key", "order-1")

WORK = (
    Work(
        name="a finished call, whose key is sent again",
        sockets={"finished": "double"},
        while_up=[_KEYED],
        earlier_runs=["finished 1"],
        resume=[_KEYED],
        results={"work.finished": [2]},
    ),
    Work(
        name="ready messages",
        sockets={"ready": "echo", "raw": "hexadecimal"},
        while_down=[
            ("send", "work.ready", '{"text": "ü 😀"}'),
            ("send", "work.raw", "--bytes", "abc"),
        ],
        queued={"work.ready": 1, "work.raw": 1},
        later_runs=['ready {"text": "\\u00fc \\ud83d\\ude00"}', 'raw "616263"'],
        results={"work.ready": [{"text": "ü 😀"}], "work.raw": ["616263"]},
    ),
    Work(
        name="a message on a plug to a stopped processor, which is a project if the release has them",
        sockets={"first": "double"},
        plugs=["work.first -> stopped.second"],
        while_up=[("send", "work.first", "2")],
        earlier_runs=["first 2"],
        queued={"work.first-stopped.second": 1},
        resume=[("start", "stopped")],
        later_runs=["second 4"],
        results={"work.first": [4], "stopped.second": [8]},
    ),
    Work(
        name="a delayed message that is due, and one that is not",
        sockets={"delayed": "double", "distant": "double"},
        while_down=[
            ("send", "work.delayed", "3", "--delay", _DELAY),
            ("send", "work.distant", "4", "--delay", FOREVER),
        ],
        queued={"work.delayed": 1, "work.distant": 1},
        later_runs=["delayed 3"],
        results={"work.delayed": [6]},
    ),
    Work(
        name="a pending retry",
        sockets={"retried": "flaky"},
        while_up=[("send", "work.retried", "5")],
        earlier_runs=["retried 5"],
        queued={"work.retried": 1},
        later_runs=["retried 5"],
        results={"work.retried": [10]},
    ),
    Work(
        name="a dead letter",
        sockets={"broken": "fragile"},
        while_up=[("send", "work.broken", "6")],
        earlier_runs=["broken 6"],
        queued={"work.broken.dead": 1},
        failed=["work.broken"],
        resume=[("queue", "retry", "work.broken")],
        later_runs=["broken 6"],
        results={"work.broken": [12]},
    ),
    Work(
        name="a join by run, whose other value waits for a retry",
        sockets={
            "fork": "echo",
            "branch": "flaky",
            "meet": {"task": "pair", "join": {"by": "run"}},
        },
        plugs=[
            "work.fork -> work.branch",
            {"from": "work.fork", "to": "work.meet", "argument": "left"},
            {"from": "work.branch", "to": "work.meet", "argument": "right"},
        ],
        while_up=[("send", "work.fork", "7")],
        earlier_runs=["fork 7", "branch 7"],
        queued={"work.fork-work.branch": 1},
        joins={"work.meet": {"left": 1}},
        later_runs=["branch 7", "meet [7, 14]"],
        results={"work.fork": [7], "work.branch": [14], "work.meet": [[7, 14]]},
    ),
    Work(
        name="a join whose other value is sent after the upgrade",
        sockets={"zipped": {"task": "pair", "join": "zip"}},
        while_up=[("send", "work.zipped", "--arg", "left=8")],
        joins={"work.zipped": {"left": 1}},
        resume=[("send", "work.zipped", "--arg", "right=9")],
        later_runs=["zipped [8, 9]"],
        results={"work.zipped": [[8, 9]]},
    ),
    Work(
        name="a gather with two of three values",
        sockets={"scatter": "scatter", "part": "flaky", "gathered": "total"},
        plugs=[
            "work.scatter -> work.part",
            {"from": "work.part", "to": "work.gathered", "gather": "work.scatter"},
        ],
        while_up=[("send", "work.scatter", "[10, 11, 12]")],
        earlier_runs=["scatter [10, 11, 12]", "part 10", "part 11", "part 12"],
        queued={"work.scatter-work.part": 1},
        joins={"work.gathered": {"values": 2}},
        later_runs=["part 11", "gathered [20, 22, 24]"],
        results={"work.scatter": [None], "work.part": [20, 22, 24], "work.gathered": [66]},
    ),
    Work(
        name="a canvas with one of two branches finished",
        sockets={"quick": "echo", "slow": "flaky", "final": "total"},
        while_up=[("send", "[work.quick, work.slow] | work.final", "13")],
        earlier_runs=["quick 13", "slow 13"],
        queued={"work.slow": 1},
        later_runs=["slow 13", "final [13, 26]"],
        results={
            "work.quick": [13],
            "work.slow": [26],
            "work.final": [39],
            "pipeline": [39],
        },
    ),
    Work(
        name="a schedule that became due, and a paused one",
        sockets={
            "once": {"task": "double", "payload": 14},  # the recipe adds its time
            "nightly": {"task": "double", "payload": 15, "cron": "30 2 * * *", "paused": True},
        },
        later_runs=["once 14"],
        results={"work.once": [28]},
    ),
    Work(
        name="a secret",
        since="0.2.0",
        sockets={"reveal": "reveal"},
        while_down=[("send", "work.reveal", '"TOKEN"')],
        queued={"work.reveal": 1},
        later_runs=['reveal "TOKEN"'],
        results={"work.reveal": [SECRET]},
    ),
    Work(
        name="a call that a limit holds",
        since="0.4.0",
        sockets={
            "limited": {"task": "echo", "limit": {"by": "id", "rate": {"calls": 1, "per": _DELAY}}}
        },
        while_up=[
            ("send", "work.limited", '{"id": 1, "n": 16}'),
            ("send", "work.limited", '{"id": 1, "n": 17}'),
        ],
        earlier_runs=['limited {"id": 1, "n": 16}'],
        queued={"work.limited": 1},
        held={"work.limited": 1},
        later_runs=['limited {"id": 1, "n": 17}'],
        results={"work.limited": [{"id": 1, "n": 16}, {"id": 1, "n": 17}]},
    ),
    Work(
        name="debounced calls",
        since="0.4.0",
        sockets={"debounced": {"task": "double", "debounce": {"wait": _DELAY}}},
        while_up=[("send", "work.debounced", "18"), ("send", "work.debounced", "19")],
        queued={"work.debounced": 2},
        held={"work.debounced": 2},
        later_runs=["debounced 19"],
        results={"work.debounced": [38]},
    ),
    Work(
        name="an approval",
        since="0.4.0",
        sockets={"approved": "double"},
        plugs=["review.claim -> work.approved"],
        while_up=[("send", "review.claim", "20")],
        queued={"review.claim": 1},
        held={"review.claim": 1},
        later_runs=["approved 20"],
        results={"review.claim": [20], "work.approved": [40]},
    ),
    Work(
        name="priorities",
        since="0.4.0",
        sockets={"ranked": "echo"},
        while_down=[
            ("send", "work.ranked", '"low"', "--priority", "low"),
            ("send", "work.ranked", '"high"', "--priority", "high"),
        ],
        queued={"work.ranked": 2},
        later_runs=['ranked "high"', 'ranked "low"'],
        results={"work.ranked": ["high", "low"]},
    ),
    Work(
        name="a large value",
        since="0.4.0",
        sockets={"large": "count_words"},
        while_down=[("send", "work.large", "--text", "-")],
        queued={"work.large": 1},
        later_runs=[f"large {len(INPUT['work.large'])}"],
        results={"work.large": [LARGE_WORDS]},
    ),
    Work(
        name="a delay of a plug, before a join by a field",
        since="0.4.0",
        sockets={"order": "echo", "ship": {"task": "pair", "join": {"by": "id"}}},
        plugs=[{"from": "work.order", "to": "work.ship", "argument": "left", "delay": _DELAY}],
        while_up=[
            ("send", "work.order", '{"id": 21}'),
            ("send", "work.ship", "--arg", 'right={"id": 21, "paid": 5}'),
        ],
        earlier_runs=['order {"id": 21}'],
        queued={"work.order-work.ship.left": 1},
        joins={"work.ship": {"right": 1}},
        later_runs=['ship [{"id": 21}, {"id": 21, "paid": 5}]'],
        results={"work.order": [{"id": 21}], "work.ship": [[{"id": 21}, {"id": 21, "paid": 5}]]},
    ),
    Work(
        name="a join that has timed out meanwhile",
        since="0.4.0",
        sockets={
            "lapsed": {"task": "pair", "join": {"by": "id", "timeout": _DELAY}},
            "abandon": "failure_type",
        },
        plugs=["work.lapsed !> work.abandon"],
        while_up=[("send", "work.lapsed", "--arg", 'left={"id": 22}')],
        joins={"work.lapsed": {"left": 1}},
        later_runs=['abandon {"id": 22}'],
        results={"work.abandon": ["join_timeout"]},
    ),
    Work(
        name="a run with a tag",
        since="0.5.0",
        sockets={"tagged": "flaky"},
        while_up=[("send", "work.tagged", "23", "--tag", "order=4711")],
        earlier_runs=["tagged 23"],
        queued={"work.tagged": 1},
        later_runs=["tagged 23"],
        results={"work.tagged": [46]},
    ),
    Work(
        name="a paused task",
        since="0.6.0",
        sockets={"halted": "double"},
        while_down=[("pause", "work.halted"), ("send", "work.halted", "24")],
        queued={"work.halted": 1},
        resume=[("resume", "work.halted")],
        later_runs=["halted 24"],
        results={"work.halted": [48]},
    ),
    Work(
        name="a composition that waits for a retry in its map and for an approval",
        since="0.6.0",
        tasks=["receive", "price", "bill"],
        while_up=[("send", "steps.receive", "25")],
        earlier_runs=["receive 25", "price 25", "price 26"],
        queued={"steps.price": 1, "approvals.check": 1},
        held={"approvals.check": 1},
        later_runs=["price 25", "bill [[50, 52], 25]"],
        results={
            "steps.receive": [127],
            "steps.price": [50, 52],
            "approvals.check": [25],
            "steps.bill": [127],
        },
    ),
    Work(
        name="a loop of compositions, whose third round waits for a retry",
        since="0.6.0",
        tasks=["page"],
        while_up=[("send", "steps.page", "1")],
        earlier_runs=["page 1", "page 2", "page 3"],
        queued={"steps.page": 1},
        later_runs=["page 3", "page 4"],
        results={"steps.page": [4, 4, 4, 4]},
    ),
    Work(
        name="a saga with a distant deadline, whose body waits for a retry and fails afterwards",
        since="0.7.0",
        tasks=["buy", "reserve", "pay", "deliver", "refund", "release", "close"],
        while_up=[("send", "steps.buy", "30")],
        earlier_runs=["buy 30", "reserve 30", "pay 30"],
        queued={"steps.pay": 1},
        later_runs=[
            "pay 30",
            "deliver 30",
            'refund [30, "Fail"]',
            'release [30, "Fail"]',
            "close [30, null]",
        ],
        results={
            "steps.buy": ["released 30"],
            "steps.reserve": [30],
            "steps.pay": [30],
            "steps.release": ["released 30"],
            "steps.close": [None],
        },
    ),
    Work(
        name="a saga that has failed, whose first undo waits for a retry",
        since="0.7.0",
        tasks=["undo", "deliver", "refund", "release", "close"],
        while_up=[("send", "steps.undo", "31")],
        earlier_runs=["undo 31", "deliver 31", 'refund [31, "Fail"]'],
        queued={"steps.refund": 1},
        failed=["steps.deliver"],
        later_runs=['refund [31, "Fail"]', 'release [31, "Fail"]', "close [31, null]"],
        results={
            "steps.undo": ["released 31"],
            "steps.release": ["released 31"],
            "steps.close": [None],
        },
    ),
    Work(
        name="a saga whose deadline has passed meanwhile, with a delayed step",
        since="0.7.0",
        tasks=["hurry", "reserve", "release"],
        while_up=[("send", "steps.hurry", f"[32, {DELAY}]")],
        earlier_runs=["hurry 32", "reserve 32"],
        queued={"steps.reserve": 1},
        later_runs=['release [32, "deadline"]'],
        results={
            "steps.hurry": ["released 32"],
            "steps.reserve": [32],
            "steps.release": ["released 32"],
        },
    ),
    Work(
        name="a cancelled saga, whose `always` has yet to run",
        since="0.7.0",
        tasks=["abandon", "reserve", "close"],
        while_up=[("send", "steps.abandon", "33", "--tag", "saga=33")],
        while_down=[("cancel", "--tag", "saga=33", "-y")],
        earlier_runs=["abandon 33", "reserve 33"],
        queued={"steps.reserve": 1},
        later_runs=['close [33, "cancelled"]'],
        results={"steps.reserve": [33], "steps.close": [None]},
    ),
    Work(
        name="a kept failure, beside a branch that waits for a retry",
        since="0.7.0",
        tasks=["survey", "deliver", "pay", "count"],
        while_up=[("send", "steps.survey", "34")],
        earlier_runs=["survey 34", "deliver 34", "pay 34"],
        queued={"steps.pay": 1},
        failed=["steps.deliver"],
        later_runs=["pay 34", 'count ["Fail", 34]'],
        results={"steps.survey": [["Fail", 34]], "steps.pay": [34], "steps.count": [["Fail", 34]]},
    ),
    Work(
        name="a composition that a limit covers, and a call that waits for its end",
        since="0.7.0",
        tasks=["serial", "pay", "reserve"],
        task_keys={
            "serial": {"task": "serial", "limit": {"concurrency": 1, "covers": "composition"}}
        },
        while_up=[("send", "steps.serial", "35"), ("send", "steps.serial", "36")],
        earlier_runs=["serial 35", "pay 35"],
        queued={"steps.pay": 1, "steps.serial": 1},
        held={"steps.serial": 1},
        later_runs=["pay 35", "serial 36", "reserve 36"],
        results={"steps.serial": [35, 36], "steps.pay": [35], "steps.reserve": [36]},
    ),
    Work(
        name="a call with `at_most_once` that has started, and waits for its own retry",
        since="0.7.0",
        sockets={
            "single": {
                "task": "flaky",
                "at_most_once": True,
                "retry": {"max": 1, "backoff": _DELAY},
            }
        },
        while_up=[("send", "work.single", "37")],
        earlier_runs=["single 37"],
        queued={"work.single": 1},
        later_runs=["single 37"],
        results={"work.single": [74]},
    ),
    Work(
        name="a step that waits for an event, which is sent after the upgrade",
        since="0.8.0",
        tasks=["invoice", "book"],
        while_up=[("send", "steps.invoice", "40")],
        earlier_runs=["invoice 40"],
        queued={"events.wait_for_paid": 1},
        held={"events.wait_for_paid": 1},
        resume=[("send", "events.paid", '{"order": 40}')],
        later_runs=["book [40, 40]"],
        results={
            "steps.invoice": [True],
            "events.wait_for_paid": [{"order": 40}],
            "steps.book": [True],
        },
    ),
    Work(
        name="a kept event, whose wait begins after the upgrade",
        since="0.8.0",
        tasks=["invoice", "book"],
        while_up=[("send", "events.paid", '{"order": 41}')],
        queued={"events.paid": 1},
        held={"events.paid": 1},
        resume=[("send", "steps.invoice", "41")],
        later_runs=["invoice 41", "book [41, 41]"],
        results={
            "steps.invoice": [True],
            "events.wait_for_paid": [{"order": 41}],
            "steps.book": [True],
        },
    ),
    Work(
        name="a wait for an event that has timed out meanwhile",
        since="0.8.0",
        tasks=["remind", "book"],
        while_up=[("send", "steps.remind", f"[42, {DELAY}]")],
        earlier_runs=["remind 42"],
        queued={"events.wait_for_paid": 1},
        held={"events.wait_for_paid": 1},
        later_runs=["book [42, null]"],
        results={"steps.remind": [False], "events.wait_for_paid": [None], "steps.book": [False]},
    ),
    Work(
        name="a map that omits a cancelled item, whose items wait for a retry",
        since="0.8.0",
        tasks=["monthly", "charge"],
        task_keys={"charge": {"task": "charge", "tags": {"customer": "."}}},
        while_up=[("send", "steps.monthly", "[43, 44]")],
        while_down=[("cancel", "--tag", "customer=44", "--only-tagged", "-y")],
        earlier_runs=["monthly [43, 44]", "charge 43", "charge 44"],
        queued={"steps.charge": 2},
        later_runs=["charge 43"],
        results={"steps.monthly": [[43]], "steps.charge": [43]},
    ),
    Work(
        name="a run-time schedule that became due, and a paused one",
        since="0.8.0",
        tasks=["report"],
        programs=[
            f"report.schedule('due', at={_DUE}, tags={{'customer': '45'}}).save(45)",
            "report.schedule('paused', every=1, paused=True).save(46)",
        ],
        schedules={"steps.report:due": "done", "steps.report:paused": "paused"},
        later_runs=["report 45"],
        results={"steps.report": [45]},
    ),
    Work(
        name="stored requests to cancel and erase a queued call, which spare a later call",
        since="0.9.0",
        sockets={"erased": {"task": "echo", "tags": {"account": "id"}}},
        while_down=[("send", "work.erased", '{"id": 47, "n": 1}')],
        programs=["app.cancel_runs({'account': 47})", "app.delete_calls({'account': 47})"],
        queued={"work.erased": 1},
        tag_requests=["cancel account=47", "delete account=47"],
        resume=[("send", "work.erased", '{"id": 47, "n": 2}')],
        later_runs=['erased {"id": 47, "n": 2}'],
        results={"work.erased": [{"id": 47, "n": 2}]},
    ),
)


def is_since(release: Release, version: str) -> bool:
    """Return whether a release is this version or a later one."""
    versions = [row.version for row in ROWS]
    return versions.index(release.version) >= versions.index(version)


def work_of(release: Release) -> list[Work]:
    """Return the work that a release supports."""
    return [work for work in WORK if is_since(release, work.since)]


def merged(release: Release, attribute: str) -> dict[str, Any]:
    """Return one mapping of `Work`, such as `joins`, for all work of a release.

    Numbers and lists under the same key are added.
    """
    mapping: dict[str, Any] = {}
    for work in work_of(release):
        for key, value in getattr(work, attribute).items():
            mapping[key] = mapping[key] + value if key in mapping else value
    return mapping
