"""Entries of the change log: who changed what, and how it can be undone."""

from collections.abc import Iterable
from datetime import datetime
from typing import Any

import msgspec
from msgspec import UNSET, Struct, UnsetType, structs

from flowctl.model.addresses import QueueName
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.flow import NetworkSpec, Task
from flowctl.model.networks.locks import Lock
from flowctl.model.states import Desired
lazy from flowctl.base.text.secret_variables import hidden_command


class Author(Struct, frozen=True, kw_only=True):
    """The user who makes a change, and the interface and command used for it."""

    who: str
    """`user@host`."""
    interface: str
    """`cli`, `tui` or `python`."""
    command: str = ""
    """The exact command; if empty, the service adds it."""
    batch: str = ""
    """Changes with the same batch were made by one command and are undone together."""
    comment: str = ""
    """The reason that the user gives for the changes."""
    checkout: Checkout | None = None
    """The git commit of the recipe that the user applies."""


FOLLOW = "follow"
"""The action of changes that a renaming in another network caused; they are undone with it."""
SAME_FILES = "commit"
"""The action of an apply that changed nothing but the commit of a network."""
WITHDRAW = "withdraw"
"""The action of the return from a canary to the stable version."""
RELEASING = ("apply", "restore", WITHDRAW)
"""Actions that replace the release of a network, and so its commit."""
KEEP_CODE = ("scale", "rename", FOLLOW)
"""Actions that make a version, after which a network still runs the same release."""
RECIPE_KINDS = frozenset({"network", "processor", "socket", "plug", "agent", "deployment"})
"""The kinds of differences that make a new version of a network."""


class Difference(Struct, frozen=True, kw_only=True):
    """An object before and after a change; None if it did not exist."""

    kind: str
    """`network`, `processor` (without sockets), `socket`, `plug`, `agent` (in a recipe),
    `deployment`, `code` (of a task), `requested` (status of a processor), `gate` (of a processor),
    `pause` (status of a socket), `lock`, `serving` (status of an agent).
    """
    name: str
    """For a lock the locked object, such as `processor/price`."""
    before: Any = None
    after: Any = None
    formerly: str = ""
    """For a processor that was renamed together with other changes: its former name."""
    is_edited: bool | UnsetType = UNSET
    """Whether the files of a processor were edited; only if they are, or are not stored."""


def reversed_differences(changed: Iterable[Difference]) -> tuple[Difference, ...]:
    """Return what undoes these differences."""
    originals = tuple(changed)
    names = {
        difference.formerly: difference.name for difference in originals if difference.formerly
    }
    return tuple(
        structs.replace(
            difference,
            before=difference.after,
            after=difference.before,
            formerly=names.get(difference.name, "") if difference.kind == "processor" else "",
        )
        for difference in originals
    )


def new_names(changed: Iterable[Difference]) -> dict[str, str]:
    """Return the new names of processors in these differences, by their former names."""
    return {change.formerly: change.name for change in changed if change.formerly}


class Shift(Struct, frozen=True, kw_only=True):
    """Messages that were moved from one queue to another."""

    source: QueueName
    target: QueueName
    ids: tuple[str, ...] = ()
    """IDs of the messages; empty means all messages in the target, which was created for them."""


class Entry(Struct, frozen=True, kw_only=True):
    """One change in the change log."""

    id: int = 0
    at: datetime
    who: str
    interface: str = msgspec.field(name="face")
    command: str
    batch: str = ""
    action: str
    """Such as `apply`, `scale`, `purge`, `undo` or `redo`."""
    network: str = ""
    objects: tuple[str, ...] = ()
    """`kind/name` of the changed objects."""
    result: str = ""
    """The outcome; empty while the change is in progress, or if it was interrupted."""
    differences: tuple[Difference, ...] = ()
    shift: Shift | None = None
    undoes: int = 0
    """The entry that this one undid or redid; 0 for none."""
    undone_by: int = 0
    """The entry that undid this one; 0 for none."""
    version: int = 0
    """The version of the network that this change of its recipe made; 0 for other changes."""
    comment: str = ""
    """The reason that the user gave."""
    checkout: Checkout | None = None
    """The git commit of a version, if it is known."""

    def __post_init__(self) -> None:
        # Also when an entry is read: earlier releases have recorded the secrets of `--env`.
        if "=" in self.command:
            structs.force_setattr(self, "command", hidden_command(self.command))

    @property
    def can_be_undone(self) -> bool:
        """Whether this change can be undone and was not undone yet."""
        if self.undone_by or self.undoes or self.action == FOLLOW:
            return False
        # Edited code files are not stored.
        return bool(self.shift) or any(
            change.before != change.after or change.formerly for change in self.differences
        )


class Trash(Struct, frozen=True, kw_only=True):
    """A queue of purged messages, kept until they expire."""

    queue: QueueName
    origin: QueueName
    at: datetime
    who: str
    entry: int
    """The change that purged them; 0 for none."""


class DesiredState(Struct, frozen=True, kw_only=True):
    """All settings of a network that users can change."""

    spec: NetworkSpec
    requested: dict[str, Desired]
    """Requested status, by processor."""
    code: tuple[Task, ...] = ()
    """Functions whose code was replaced."""
    gates: dict[str, str] = {}
    """`open` or `closed`, by processor of type gate."""
    locks: tuple[Lock, ...] = ()
