"""Declares for each command, view, route and method which source it lists, or why it lists none.

`test_declarations.py` derives the names from the product, so a new one must be added here.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from flowctl.client import Flow
from flowctl.tui.core.targets import Target
from tests.bounded_reads.sources import PARENT

FILTER = "--filter"


class Listed(NamedTuple):
    """One way to list a source."""

    source: str
    """A key of `MARKS`."""
    arguments: str = ""
    """What follows the name of the command; for a route, its whole address."""
    search: str = FILTER
    """The option that searches for a mark; empty if there is none."""


def _details(arguments: str, *sources: str) -> list[Listed]:
    return [Listed(source, arguments, "") for source in sources]


KINDS = {
    "network": Listed("networks"),
    "node": Listed("agents"),
    "agent": Listed("agents"),
    "scheduler": Listed("schedulers"),
    **dict.fromkeys(
        ("processor", "socket", "plug", "queue", "deployment", "worker"), Listed("processors")
    ),
    "task": Listed("processors"),
    "wait": Listed("waits"),
    "join": Listed("joins"),
    "approval": Listed("approvals"),
    "call": Listed("failures"),
    "run": Listed("failures"),
    "event": Listed("events"),
    "schedule": Listed("schedules"),
    "change": Listed("changes"),
    "version": Listed("versions"),
    "alert": Listed("alerts"),
    "channel": Listed("channels"),
    "rollout": Listed("rollouts"),
}
"""The listings of `ls`, `get` and `/v1/KIND`."""
DETAILS = {
    "network": _details("wide", "processors"),
    "processor": _details("shop/parse", "events"),
    "socket": _details("shop/store.pair", "joins"),
    "queue": _details("shop.store.do", "messages"),
    "join": _details("shop/store.heap", "values"),
    "call": _details(PARENT, "children", "reports", "tags"),
    "run": _details(PARENT, "children", "tags"),
}
"""The lists within `show`, `describe` and `/v1/KIND/NAME`."""
ONLY_FOR_PEOPLE = {("show processor", "events"), ("show queue", "messages")}
"""The lists that the JSON of a command does not have."""

COMMANDS = {
    "versions": [Listed("versions", "tiny")],
    "logs": [
        Listed("lines", "", "--grep"),
        Listed("rotated", "", "--grep"),
        Listed("printed", "parse", "--grep"),
    ],
    "trace": [
        Listed("failures", "--tag batch=a", ""),
        *_details(PARENT, "children", "held", "tags"),
    ],
    "find": [Listed("failures", "batch=a"), *_details("item=label0059", "tags")],
    "top": [
        Listed("agents", "hosts"),
        Listed("processors", "processors"),
        Listed("waits", "queues"),
        Listed("waits", "tasks -n shop"),
    ],
    "tree": _details("wide", "processors"),
    "alerts ls": [Listed("alerts")],
    "alerts channels": [Listed("channels")],
    "events": [Listed("events"), Listed("events", "processor shop/parse --since 1h")],
    "history": [Listed("changes")],
    "errors ls": [Listed("failures"), Listed("failures", "--full")],
    "errors explain": _details("", "errors"),
    "queue ls": [Listed("processors")],
    "queue peek": [Listed("messages", "shop.store.do"), Listed("messages", "shop.store.do --full")],
    "data ls": [Listed("datums", "wide/rows")],
    "gate ls": [Listed("gates")],
    "schedule ls": [Listed("schedules")],
    "task ls": [Listed("processors")],
    "context ls": [Listed("contexts")],
    "secret ls": [Listed("secrets")],
    "token ls": [Listed("tokens")],
    "library ls": [Listed("templates")],
    "library search": [Listed("templates", "template")],
    "queue trash": [Listed("trash")],
    "store ls": [Listed("stores")],
}
ALL_COMMANDS = {
    **COMMANDS,
    **{f"ls {kind}": [listed] for kind, listed in KINDS.items()},
    **{f"show {kind}": listed for kind, listed in DETAILS.items()},
}
OTHER_COMMANDS = {
    "changes something, or runs code": """
        demo, init, dev, try, run, import, up, down, apply, restore, send, call, replay, cancel,
        approve, reject, wait, scale, pause, resume, start, stop, restart, kill, edit, delete, undo,
        redo, lock, unlock, report, backup, recover, gc, serve, ui, add *, copy *, rename *, update *,
        agent *, resident *, library add, library delete, library insert, library update,
        rollout promote, rollout abort, alerts set, alerts set-channel, alerts rm-channel, alerts test,
        errors retry, errors rm, queue purge, queue rm, queue retry, queue move, data emit, data add,
        gate open, gate close, schedule set, schedule rm, schedule pause, schedule resume,
        schedule fire, schedule backfill, task edit, db init, db migrate, db dump, db load, db drop,
        context use, context add, context import, context rm, host install, host upgrade,
        host recover, host passwd, host remove, service install, service uninstall, secret set,
        secret rm, secret new-key, secret reencrypt, store set, token add, token rm, user add,
        user update, user passwd, user delete, user rm""",
    "prints one object or text": """
        explain, plan, diff, export, result, graph, whoami, completion, help, info, version, config *,
        library show, rollout status, errors show, gate show, task code, db check, db json,
        context show, user show, show node, show agent, show scheduler, show task,
        show plug, show wait, show approval, show deployment, show worker, show event, show schedule,
        show change, show version, show rollout, show alert, show channel""",
    "prints the range that it is given": "periods",
    "prints findings and totals": "status, why, doctor",
    "reads a whole file, folder or table of settings": """
        alerts rules, task functions, host status, service status""",
    "needs Postgres; see the test of accounts": "user ls",
    "follows new events": "listen",
    "is another name of ls or show": "get, describe",
}
"""The commands that list no growing source, by reason; `*` stands for all commands of a group."""


class Shown(NamedTuple):
    """A source in a tab of the cockpit."""

    source: str
    about: Target | None = None
    is_searched: bool = True
    """Whether `/` reads what is not listed."""


_CALL = Target("call", PARENT, "shop")
TABS = {
    **{
        name: [Shown("processors")]
        for name in ("tasks", "processors", "sockets", "plugs", "queues", "workers", "deployments")
    },
    **{
        name: [Shown(name)]
        for name in (
            *("schedules", "approvals", "errors", "waits", "schedulers", "networks", "versions"),
            *("events", "alerts", "channels", "rollouts"),
        )
    },
    "library": [Shown("templates")],
    "runs": [Shown("failures")],
    "calls": [Shown("failures")],
    "hosts": [Shown("agents")],
    "history": [Shown("changes")],
    "peek": [Shown("messages", Target("queue", "shop.store.do", "shop"))],
    "logs": [Shown("lines")],
    "describe": [
        *(Shown(source, _CALL, is_searched=False) for source in ("children", "reports", "tags")),
        Shown("events", Target("processor", "parse", "shop"), is_searched=False),
    ],
    "yaml": [Shown("values", Target("join", "store.heap", "shop"), is_searched=False)],
}
OTHER_TABS = {
    "draws one network or run, and counts what it folds": "graph, past, path, trace, tree, users",
    "reads earlier periods when the cursor reaches them": "periods",
    "shows charts": "monitor, stats",
    "has a test of its own": "overview, source",
    "reads a whole file, folder or table of settings": "clusters, output",
}

ROUTES = {
    "/v1/find": [Listed("failures", "/v1/find?tag=batch=a", "")],
    "/v1/logs": [Listed("lines", "/v1/logs?", "&grep=")],
    "/v1/errors/explain": [Listed("errors", "/v1/errors/explain", "")],
    "/v1/queues/{name}/messages": [Listed("messages", "/v1/queues/shop.store.do/messages", "")],
}
OTHER_ROUTES = {
    "returns one object": """
        /, /health, /openapi.json, /metrics, /approve/{token}, /v1/calls/{name}/result,
        /v1/runs/{name}/summary""",
    "is a stream": "/v1/events/stream, /v1/calls/{name}/values",
    "is tested for each kind": "/v1/{kind}, /v1/{kind}/{name}, /v1/calls/{name}",
}

METHODS: dict[str, tuple[str, Callable[[Flow], Any]]] = {
    "Flow.find_runs": ("failures", lambda flow: flow.find_runs("batch=a")),
    "Flow.list_runs": ("failures", lambda flow: flow.list_runs()),
    "Flow.find_calls": ("failures", lambda flow: flow.find_calls()),
    "Flow.explain_errors": ("errors", lambda flow: flow.explain_errors()),
    "Flow.waits": ("waits", lambda flow: flow.waits()),
    "Socket.approvals": (
        "approvals",
        lambda flow: [waiting.handle.id for waiting in flow["shop/review.order"].approvals()],
    ),
}
OTHER_METHODS = {
    "returns what it has sent or changed": """
        Flow.cancel_runs, App.*cancel_runs, *.map, Socket.send_many, Socket.backfill, Pattern.send_many,
        Task.send_many""",
    "needs an app; see the test of apps": """
        App.list_runs, App.alist_runs, Approval.pending, Approval.apending, Schedules.*list""",
    "returns all of one test": """
        LocalFlow.sent, LocalFlow.approvals, LocalFlow.results, LocalFlow.failures,
        LocalFlow.periods""",
}
