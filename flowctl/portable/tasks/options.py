"""Keyword arguments of the decorators, for editors and type checkers.

They are the keys of a recipe (see `flowctl explain`), which validates them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Literal, TypedDict

Json = object
"""A JSON value."""
Step = str | Callable[..., object]
"""A step of a canvas as in a recipe (`"a.x(limit=3) | b.y"`), or the function of a socket."""


class Environment(TypedDict, total=False):
    """The variables of a processor, or of all processors of a network."""

    env: Mapping[str, str | Mapping[str, str]]
    """A text, or `{"secret": NAME}`."""
    env_file: str | Sequence[str | Mapping[str, str | Sequence[str]]]
    """Files, or `{"shell": [NAME, ...]}` for variables of the shell."""


class NetworkOptions(Environment, total=False):
    """Options of `network`."""

    strategy: str
    """`balanced`, `efficient`, or the name of an extension."""
    description: str
    variables: Mapping[str, str | Mapping[str, str]]
    """A text, or `{"shell": NAME, "default": TEXT}`."""
    agents: Mapping[str, Mapping[str, Json]]
    nodes: Mapping[str, Mapping[str, Json]]
    deployments: Mapping[str, Mapping[str, Json]]
    pages: Mapping[str, Sequence[Mapping[str, str]]]


class ProcessorSettings(TypedDict, total=False):
    """The options that an `App` can set for all its processors."""

    source: Mapping[str, Json]
    """Source of the code for other hosts, such as `{"git": URL, "ref": TAG}`; by default this file.
    """
    requirements: Sequence[str]
    concurrency: int | Literal["auto"]
    cpus: int | Literal["auto"]
    """The older name of `concurrency`."""
    calls_per_executor: int
    fork_executors: bool
    """Import the code once on each host, and fork the executors from that process."""
    replace_after: Mapping[str, Json]
    """When an executor is replaced between calls: `calls`, `memory`."""
    scale: Mapping[str, Json]
    idle_after: str | float | timedelta
    timeout: str | float | timedelta
    retry: int | Mapping[str, Json]
    rate: str | Mapping[str, Json]
    python: str
    labels: Mapping[str, str]
    host: str
    container: str | Mapping[str, Json]
    """An image, or `{"image": NAME, ...}`."""
    memory: str | int
    resources: Mapping[str, Json]
    """What each executor reserves: `memory`, `gpu`."""
    track: Literal["all", "errors", "none"]
    canary: str | Literal[0] | Mapping[str, Json]
    """A share such as `"10%"`, or `{"share": "10%", "within": "1h"}`; 0 means no canary."""
    enabled: bool
    group: str


class AppOptions(NetworkOptions, ProcessorSettings, total=False):
    """Options of `App`."""


class ProcessorOptions(ProcessorSettings, Environment, total=False):
    """Options of `processor`."""

    type: Literal[
        "task",
        "router",
        "gate",
        "approval",
        "event",
        "data",
        "schema",
        "pipeline",
        "parallel",
        "funnel",
        "segment",
    ]
    steps: Sequence[Step | Sequence[Step]]
    """pipeline, parallel, funnel, segment: the sockets to call; a nested list runs in parallel."""
    final: Step
    """funnel: the socket that receives the list of results."""
    size: int
    """segment: number of values per call."""
    errors: Literal["stop", "keep"]
    network: str
    """The network that is this processor; then its methods only have plugs."""
    open_sockets: Mapping[str, str]
    typed: bool
    library: str
    description: str
    """By default the first line of the docstring."""


class ProcessorKeys(ProcessorOptions, total=False):
    """Options of `App.processor`."""

    sockets: Mapping[str, str | Mapping[str, Json]]
    """Sockets other than tasks, as in a recipe."""


class TaskOptions(TypedDict, total=False):
    """Options of `App.task`, whose `batch` also changes the type of the task."""

    timeout: str | float | timedelta
    retry: int | Mapping[str, Json]
    rate: str | Mapping[str, Json]
    webhook: Literal[True, "github", "stripe", "slack", "standard"] | Mapping[str, Json]
    limit: Mapping[str, Json]
    fair: Mapping[str, Json]
    debounce: Mapping[str, Json]
    tags: Mapping[str, str]
    """The path into the input for each tag of the run."""
    priority: Literal["high", "normal", "low"]
    cron: str
    every: str | float | timedelta
    at: str | datetime
    period: Literal["hour", "day", "week", "month"]
    """The first parameter gets the last complete period: a `date`, or for hours a `datetime`."""
    after: Step | Sequence[Step]
    """The tasks whose periods must be good before a period starts."""
    ready_by: str
    payload: Json
    timezone: str
    catchup: Literal["skip", "once", "all"]
    overlap: Literal["allow", "skip", "queue-one"]
    paused: bool
    stream: bool
    max_rounds: int
    """The most calls in a loop, if the task returns a call of itself; by default 1,000."""
    pure: bool
    at_most_once: bool
    """Never start a call twice: after a crash, it fails instead of running again."""
    hide_input: bool
    """Keep the inputs of calls out of records, logs and screens."""
    wait: Literal["all"]
    routes: Mapping[str, str]
    """router: the method of each route; they replace the decorated one."""
    arguments: Mapping[str, Mapping[str, Json]]
    schema: Json
    json: Json
    csv: str
    url: str
    join: str | Mapping[str, Json]
    queue: Mapping[str, Json]


class SocketOptions(TaskOptions, total=False):
    """Options of `socket`."""

    batch: Mapping[str, Json]
    """`size` and `wait`: the function gets a list for each parameter, and returns a list."""
    link: str
    """approval: the address of the HTTP API, for links that decide."""
    with_approver: bool
    named_by: str
    """event: the field with the name of an event."""


class EventOptions(TypedDict, total=False):
    """Further options of `App.event`, as for a task."""

    webhook: Literal[True, "github", "stripe", "slack", "standard"] | Mapping[str, Json]
    tags: Mapping[str, str]


class PlugOptions(TypedDict, total=False):
    """Options of `plug`."""

    on: Literal["result", "error", "reject", "request"]
    route: str
    argument: str
    gather: str | Callable[..., object]
    """The generator: `"processor.socket"`, or its task or function."""
    on_failure: Literal["wait", "fail", "omit"]
    """With `gather`: wait for the retry of a failed value, fail with it, or omit it."""
    delay: str | float | timedelta | Mapping[str, Json]
    priority: Literal["high", "normal", "low"]
    none_as_default: bool
    """Treat `None` as no input, so that the target runs with its default arguments."""
    allow_cycle: bool
    name: str
    queue: Mapping[str, Json]
