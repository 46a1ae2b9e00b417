"""Rollouts: a new version of a network runs beside the stable one, for a share of the runs.

The stored network has the new code and the additions of the new version, the canary. The previous
code of its processors, the stable side, is stored beside it. The rollout has the differences to
both versions; `recipe/changes/canary_changes.py` divides them.
"""

from datetime import datetime, timedelta
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct, structs

from flowctl.model.cluster.journal import Difference
from flowctl.model.networks.flow import Processor, ProcessorSpec
from flowctl.model.networks.limits import DECIDE_WITHIN

CODE_FIELDS = (
    "source", "requirements", "env", "env_file", "python", "memory", "container", "typed",
    "fork_executors", "replace_after",
)  # fmt: skip
"""The fields of a processor that each side has for its executors."""
CALL_FIELDS = ("timeout", "retry")
"""The fields of a processor or socket that each side has for its calls."""
REPLACED = "replaced by "
"""The beginning of the reason if a later release has ended a rollout."""
SCHEDULER = "scheduler"
"""The author and the interface of a verdict in the change log; locks do not stop it."""


class RolloutState(StrEnum):
    """The state of a rollout; in the first two, both sides run."""

    RUNNING = "running"
    UNDECIDED = "undecided"
    PROMOTED = "promoted"
    WITHDRAWN = "withdrawn"


class PlannedRollout(Struct, frozen=True, kw_only=True):
    """The rollout that a plan begins."""

    processors: tuple[str, ...]
    """Those that get two sides."""
    share: float
    within: float = DECIDE_WITHIN
    followers: tuple[str, ...] = ()
    """See `Rollout.followers`."""
    untested: tuple[str, ...] = ()
    """See `Rollout.untested`."""


class Rollout(Struct, frozen=True, kw_only=True):
    """The record of a rollout; a network has at most one that is active."""

    id: str
    network: str
    state: RolloutState = RolloutState.RUNNING
    reason: str = ""
    share: float
    """Percentage of the runs that the canary gets."""
    within: float = DECIDE_WITHIN
    """Seconds after which it is undecided."""
    version: int
    """The version of the network that the canary runs."""
    previous: dict[str, int]
    """The version of the stable side, by processor."""
    new_sockets: tuple[str, ...] = ()
    """Those that only the canary has. It gets all their calls, and a withdrawal removes them."""
    followers: tuple[str, ...] = ()
    """The processors of `previous` without a `canary`; a promotion needs no calls of them."""
    tried: tuple[Difference, ...] = ()
    """What the beginning has changed, and a withdrawal reverses."""
    deferred: tuple[Difference, ...] = ()
    """What a promotion changes."""
    untested: tuple[str, ...] = ()
    """Descriptions of those of these changes that no call of the canary has."""
    who: str = ""
    started_at: datetime
    serving_at: datetime | None = None
    """From when new runs are divided; None until all workers have loaded the canary."""
    ended_at: datetime | None = None
    evidence: str = ""
    """What the scheduler has counted, as JSON."""

    @property
    def name(self) -> str:
        """Its name in commands, which is that of its new version: `shop@8`."""
        return f"{self.network}@{self.version}"

    @property
    def deadline(self) -> datetime:
        """When it is undecided if there is no verdict."""
        return (self.serving_at or self.started_at) + timedelta(seconds=self.within)

    @property
    def is_active(self) -> bool:
        """Whether both sides run."""
        return self.ended_at is None

    @property
    def is_replaced(self) -> bool:
        """Whether a later release has ended it, and not a verdict."""
        return self.state is RolloutState.WITHDRAWN and self.reason.startswith(REPLACED)


class Leftovers(NamedTuple):
    """What stays of a withdrawn canary for its runs; see `recipe/changes/leftovers.py`."""

    rollout: Rollout
    keys: tuple[tuple[str, str], ...]
    """The kind and the name of each object."""

    @property
    def sockets(self) -> tuple[str, ...]:
        """The names of the sockets among them."""
        return tuple(name for kind, name in self.keys if kind == "socket")


class CanarySide(Struct, frozen=True, kw_only=True):
    """What a deployment runs beside the stable side."""

    rollout: str
    share: float
    serving_at: datetime | None
    processor: Processor
    """With the code, the sockets and the `CALL_FIELDS` that it has after a promotion."""
    new_sockets: tuple[str, ...] = ()
    """See `Rollout.new_sockets`."""
    old_sockets: tuple[str, ...] = ()
    """Those that a promotion removes. The stable side gets all their calls."""


def with_code_of(spec: ProcessorSpec, other: ProcessorSpec) -> ProcessorSpec:
    """Return a processor with the code and the environment of another."""
    return structs.replace(spec, **{name: getattr(other, name) for name in CODE_FIELDS})
