"""A run as people read it: a tree whose nodes are calls, chains, lists and loops.

A list node stands for a `map` or `parallel`, or for the many calls that one call has sent to one
task. A loop node stands for a task that returns a call of itself, or for a cycle of sends or plugs,
and has a child for each round. Of a large run only some records are read, so a node is unread until
the calls directly below it have been looked up.

`run_trees.py` builds the tree, `run_periods.py` explains its duration, and `run_folding.py` chooses
the rows of a screen.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto
from typing import NamedTuple

from flowctl.model.calls.call_events import Repair
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.calls.separate_runs import NO_SEPARATE_RUNS, SeparateRuns
from flowctl.model.calls.tags import Tag
from flowctl.model.calls.values import Value
from flowctl.model.cuts import Cut
from flowctl.model.networks.releases import ReleaseMark
from flowctl.model.states import CallStatus

PAGE = 40
"""The children of a node that are read and shown at once."""
LONG_WAITS = (
    RunStatus.APPROVAL,
    RunStatus.RETRYING,
    RunStatus.EVENT,
    RunStatus.KEPT,
    RunStatus.HELD,
    RunStatus.DELAYED,
)
OPEN_STATUSES = (*LONG_WAITS, RunStatus.RUNNING, RunStatus.QUEUED, RunStatus.JOIN)
"""In the order in which they explain why something has not ended: long waits first."""

Tally = Counter[tuple[str, CallStatus]]
"""Numbers of calls by socket and status."""


class NodeKind(Enum):
    """What a node stands for."""

    RUN = auto()
    CALL = auto()
    CHAIN = auto()
    LIST = auto()
    LOOP = auto()


class Progress(NamedTuple):
    """The parts of a list, or the rounds of a loop."""

    total: int
    done: int | None
    """With the failures that the list keeps, as in `Parts`; None if it is unknown."""
    failed: int = 0
    cancelled: int = 0


@dataclass(frozen=True, kw_only=True)
class RunRecords:
    """What was read of a run."""

    run_id: str
    now: datetime
    calls: Sequence[Call]
    """With queued calls that have no record yet."""
    statuses: Mapping[str, RunStatus] = field(default_factory=dict)
    """What the open calls wait for."""
    read: Set[str] | None = None
    """The calls whose children were looked up; None if those of all were."""
    further: Mapping[str, Tally] = field(default_factory=dict)
    """The children that `calls` lacks, by their parent."""
    has_all_unfinished: bool = True
    part_totals: Mapping[str, int] = field(default_factory=dict)
    """`Parts.total` by socket."""
    patterns: Mapping[str, str] = field(default_factory=dict)
    """The outermost patterns of the compositions with queued steps, by their calls."""
    holds: Mapping[tuple[str, str], RunStatus] = field(default_factory=dict)
    """By network and socket: `APPROVAL`, `EVENT`, or `HELD` for sockets with limits."""
    interrupted: Set[str] = frozenset()
    """The calls that have lost their worker during an attempt."""
    repairs: Mapping[str, Repair] = field(default_factory=dict)
    """Of the calls that have failed, and were retried as the same call."""


@dataclass(eq=False, kw_only=True)
class RunNode:
    """A node; it does not change once its tree is built."""

    key: str
    kind: NodeKind
    call: Call | None = None
    """Its record, which may be that of a pattern."""
    owner: str = ""
    """The call that is the parent of the records of its children."""
    children: list[RunNode] = field(default_factory=list, repr=False)
    parent: RunNode | None = field(default=None, repr=False)
    own_status: RunStatus = RunStatus.DONE
    """That of its record."""
    status: RunStatus = RunStatus.DONE
    """With all that follows from it."""
    cause: RunNode | None = field(default=None, repr=False)
    """The node below it that has this status; None if it has the status itself."""
    begin: datetime
    end: datetime
    """With all that follows from it; the present while any of that is open."""
    is_step: bool = False
    position: int | None = None
    """Its index in its pattern."""
    role: str = ""
    """`catch`, `always` or `handler` for a handler; `retried` if a later call has repeated it."""
    progress: Progress | None = None
    missing: int = 0
    """The number of its children whose records exist, and were not read."""
    is_unread: bool = False
    problems: int = 0
    """The number of nodes with `is_problem` in its subtree."""

    @property
    def is_open(self) -> bool:
        """Whether it, or anything that follows from it, has not ended."""
        return self.status in OPEN_STATUSES

    @property
    def has_parts(self) -> bool:
        """Whether it is a list or a loop."""
        return self.kind in (NodeKind.LIST, NodeKind.LOOP)

    @property
    def is_part(self) -> bool:
        """Whether it is a part of a list, or a round of a loop."""
        return self.parent is not None and self.parent.has_parts

    @property
    def can_unfold(self) -> bool:
        """Whether it has children, or may have."""
        return bool(self.children or self.missing or self.is_unread)

    @property
    def has_own_failure(self) -> bool:
        """Whether it has failed itself, and not with a step."""
        has_failed = self.own_status is RunStatus.FAILED
        return has_failed and self.call is not None and not self.call.fails_with_step

    @property
    def is_problem(self) -> bool:
        """Whether it has failed itself, or waits for a person or a retry."""
        return self.has_own_failure or self.own_status in (RunStatus.APPROVAL, RunStatus.RETRYING)

    @property
    def first_call(self) -> Call | None:
        """The call with which it begins; the input of that call names a part."""
        node = self
        while node.kind is not NodeKind.CALL and node.children:
            node = node.children[0]
        return node.call if node.kind is NodeKind.CALL else None

    @property
    def subject(self) -> RunNode:
        """The node that its row is about: in a part or a list, the call that failed or waits."""
        stands_for_others = self.is_part or self.kind is not NodeKind.CALL
        return self.cause if self.cause and stands_for_others else self

    def ancestors(self) -> Iterator[RunNode]:
        """Yield the nodes above it, the nearest first."""
        node = self.parent
        while node is not None:
            yield node
            node = node.parent

    def subtree(self) -> Iterator[RunNode]:
        """Yield it and all nodes below it, in the order of rows."""
        stack = [self]
        while stack:
            node = stack.pop()
            yield node
            stack += reversed(node.children)


@dataclass(frozen=True)
class RunTree:
    """The nodes of a run."""

    root: RunNode
    nodes: Mapping[str, RunNode]
    """By key, in the order of rows. The node of a call has its ID as key."""
    records: RunRecords


class CallDetails(NamedTuple):
    """A call with its payloads, as far as they are recorded and readable."""

    call: Call
    given: Value | None = None
    result: Value | None = None


@dataclass(frozen=True, kw_only=True)
class TracedRun:
    """All that a screen shows of a run."""

    tree: RunTree
    state: RunState
    calls: int
    """The number of all its calls."""
    tags: Sequence[Tag] = ()
    separate: SeparateRuns = NO_SEPARATE_RUNS
    """The runs that the calls in `tree` have started."""
    start: str = ""
    """The call by which the run was named, unless that is its first one."""
    search: str = ""
    matches: Sequence[str] = ()
    """The calls that match `search`."""
    has_more_matches: bool = False
    inputs: Mapping[str, Value | None] = field(default_factory=dict)
    """Of the calls that name parts; long ones are cut."""
    waits: Mapping[str, str] = field(default_factory=dict)
    """Sentences on what calls wait for."""
    task_names: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """The short names of sockets, by network and socket."""
    details: CallDetails | None = None
    """Of the selected call."""
    releases: Sequence[ReleaseMark] = ()
    """Those of its networks while it ran."""
    cuts: Sequence[Cut] = ()
    """The runs that joins connect to it, and that `tree` lacks."""
