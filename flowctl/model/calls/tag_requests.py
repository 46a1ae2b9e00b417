"""Requests to cancel or delete all work with some tags in the runs that began before a time.

The scheduler applies a `TagRequest` to the runs whose tags are on record. Only a worker sees the
tags of other messages, so a cancellation also becomes a `TagRule`. That is a key of the table
`dropped`, which workers read and confirm like any other. The key outlasts the request, and so has
only digests of the tags.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from enum import StrEnum
from typing import NamedTuple
lazy import hashlib

from msgspec import Struct

from flowctl.base.real_datetime import EPOCH
from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.tag_spellings import spellings
from flowctl.model.calls.tags import Selector, split_term
from flowctl.model.ids import in_network, new_id

RULE_PREFIX = "tagged/"
WITHHELD_PREFIX = "withheld/"
"""Begins the key of a call that is tagged work, but whose cancellation would end other work."""
WITHHELD = Failure(
    type="withheld",
    message="the work with its tag is cancelled, but other steps would have ended with this one;"
    " an item ends alone in a map with omit_cancelled=True",
)
"""The failure of such a step; the other steps continue as after any failure."""
_MICROSECOND = timedelta(microseconds=1)


class TagAction(StrEnum):
    """What happens to the work with the tags."""

    CANCEL = "cancel"
    DELETE = "delete"


class TagRequest(Struct, frozen=True, kw_only=True):
    """A cancellation or deletion that is not complete yet."""

    id: str
    network: str
    action: TagAction
    selector: Selector
    is_forced: bool
    """Whether it concerns the whole runs, also with their other work."""
    spared_run: str = ""
    """The run of the task that has made the request."""
    at: datetime
    passes: int = 0
    """How often its program or the scheduler has gone through its runs."""

    @property
    def rule(self) -> TagRule:
        """What workers need of a cancellation."""
        digests = frozenset(digest(*split_term(term)) for term in self.selector)
        return TagRule(self.network, self.at, digests, self.is_forced, self.spared_run)

    def exception_for(self, run_id: str) -> TagRule:
        """Return a rule that matches no tag, and only adds a run to the `spared_runs`."""
        return TagRule(self.network, self.at, frozenset([""]), False, run_id)


class TagRule(NamedTuple):
    """Cancels the calls that have all of some tags, in the runs that began before a time."""

    network: str
    """Empty in a worker, which knows only the rules of its network."""
    at: datetime
    digests: frozenset[str]
    is_forced: bool
    spared_run: str

    def terms(self, tags: Iterable[tuple[str, str]]) -> Selector:
        """Return the selector of the rule, given the names and values of tags that match it."""
        forms = {(alias, value) for name, value in tags for alias in (name, "")}
        matching = sorted(form for form in forms if digest(*form) in self.digests)
        return tuple(f"{name}={value}" if name else value for name, value in matching)

    def request(self, network: str, tags: Iterable[tuple[str, str]]) -> TagRequest:
        """Return a request that has this rule; `tags` are as for `terms`."""
        return TagRequest(
            id=new_id(),
            network=network,
            action=TagAction.CANCEL,
            selector=self.terms(tags),
            is_forced=self.is_forced,
            spared_run=self.spared_run,
            at=self.at,
        )

    def key(self) -> str:
        """Return the key for the table `dropped`."""
        micros = (self.at - EPOCH) // _MICROSECOND
        fields = micros, "+".join(sorted(self.digests)), int(self.is_forced), self.spared_run
        return in_network(self.network, RULE_PREFIX + "/".join(map(str, fields)))


def rules_in(keys: Iterable[str]) -> list[TagRule]:
    """Return the rules among the keys of the table `dropped`.

    >>> rule = TagRule("shop", EPOCH, frozenset(["0f"]), False, "")
    >>> rules_in(["call/a1", rule.key(), "tagged/nonsense"]) == [rule]
    True
    """
    rules = []
    for key in (key for key in keys if RULE_PREFIX in key):
        network, _, name = key.rpartition(":")
        match name.split("/"):
            case ["tagged", micros, digests, forced, run] if (
                micros.isdecimal() and len(micros) < 18
            ):
                at = EPOCH + int(micros) * _MICROSECOND
                rules.append(
                    TagRule(network, at, frozenset(digests.split("+")), forced == "1", run)
                )
    return rules


def spared_runs(rules: Iterable[TagRule]) -> set[tuple[datetime, str]]:
    """Return the runs that continue despite a cancellation, each with the time of that."""
    return {(rule.at, rule.spared_run) for rule in rules if rule.spared_run}


def digest(name: str, value: str) -> str:
    """Return what stands for a tag in a rule; an empty name stands for any."""
    return hashlib.sha256(f"{name}={spellings(value)[0]}".encode()).hexdigest()[:24]


def check_selector(action: TagAction, selector: Selector) -> None:
    """Raise `InvalidInput` if a selector is too vague for an action."""
    has_names = all(split_term(term)[0] for term in selector)
    if action is TagAction.DELETE and not (selector and has_names):
        raise InvalidInput(
            "a deletion needs tags with their names", remedy="give a tag such as customer=17"
        )
    if not selector:
        raise InvalidInput("no tag given", remedy="give a tag such as order=4711")
