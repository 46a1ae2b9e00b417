"""Turns the selectors that users write, tags and versions, into filters of calls."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import TYPE_CHECKING

from msgspec.structs import replace

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tags import selector
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import Processor
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.records import call_pages, tags
from flowctl.text.formatting import printable

if TYPE_CHECKING:
    from flowctl.services.networks.versions import VersionAddress

Tags = Iterable[object] | Mapping[str, object] | int | None
_UNKNOWN_TAG = (
    "tags are compared exactly and expire with the calls of their run; those from the input of a"
    " queued message may be recorded only when a worker receives it"
)
_HIDDEN_TAGS = "tags are compared exactly, and those from inputs are hidden from this account"


def selecting(
    control: Control, base: CallFilter, tagged: Tags = None, ran_by: str = ""
) -> CallFilter:
    """Return a filter that also requires tags of the run, and a version such as `shop/price@7`.

    Raises:
        InvalidInput: a tag or the version is malformed.
        NotFound: the version names no network or processor.
    """
    found = base if tagged in (None, "") else replace(base, tags=selector(tagged))
    if not ran_by:
        return found
    version, names = resolve_version(control, ran_by)
    return replace(found, version=version, ran_by=names)


def run_ids(control: Control, call_filter: CallFilter, limit: int) -> list[RunId]:
    """Return the newest runs that the selectors of a filter match; by tags alone, also those without a record.

    Raises:
        NotFound: there is none.
    """
    if call_filter.version:
        found = call_pages.runs(control, scope(control), having=call_filter)
        ids = [RunId(run.id) for run in islice(found, limit)]
    else:
        ids = tags.runs(control, call_filter.tags, limit)
    if not ids:
        raise no_match(control, call_filter)
    return ids


def no_match(control: Control, call_filter: CallFilter) -> NotFound:
    """Return the error for selectors that match nothing; it names the versions that did run."""
    if not call_filter.version:
        text = printable(" ".join(call_filter.tags))
        account = control.store.accounts.cached
        network = scope(control)
        remedy = _HIDDEN_TAGS if account and account.hides_payloads else _UNKNOWN_TAG
        message = f'no run matches "{text}"' + f" in network {network}" * bool(network)
        return NotFound("run", text, message=message, remedy=remedy)
    name = f"@{call_filter.version}"
    known = control.store.traffic.calls.versions(CallFilter(ran_by=call_filter.ran_by))
    if call_filter.version in known:
        remedy = "it ran other calls; remove a filter"
    elif listed := ", ".join(f"@{number}" for number in known[-10:] if number):
        remedy = f"its recorded calls have {listed}; a version that did not change it, or only scaled it, runs none"
    else:
        remedy = "check the name: flowctl ls calls"
    return NotFound("call", name, message=f"version {name} ran no such call", remedy=remedy)


def resolve_version(control: Control, text: str) -> tuple[int, tuple[tuple[str, str], ...]]:
    """Return the number of a version, and each network and processor under which its calls are recorded.

    These are its own name, those of its copies, and their former names. `shop@7` stands for all processors.
    """
    from flowctl.services.networks import renamed_queues  # most listings do not need it

    every = control.store.flows.processors()
    network, processor, number = _address(control, text, every)
    assert number is not None
    names = {(network, processor)} if processor else set()
    for item in every:
        original = item.spec.original
        if item.network == network and (original.user if original else "") == processor:
            names.add((network, item.name))
    while copies := {
        (item.network, item.name)
        for item in every
        if (original := item.spec.original) and (original.network, original.name) in names
    }.difference(names):
        names |= copies
    names |= renamed_queues.former_processors(control, names, every)
    return number, tuple(sorted(names or {(network, processor)}))


def _address(control: Control, text: str, every: list[Processor]) -> VersionAddress:
    from flowctl.services.networks import versions

    name, _, number = text.partition("@")
    if not (versions.is_address(text) and len(number) < 10 and int(number)):
        raise InvalidInput(
            f'invalid version "{text}"', remedy="write NETWORK/PROCESSOR@NUMBER: shop/price@7"
        )
    if "/" not in name and all(item.network != name for item in every):
        found = control.store.flows.processor(name, control.settings.network)
        return versions.VersionAddress(found.network, found.name, int(number))
    place = versions.address(control, text)
    if not place.processor:
        control.store.flows.network(place.network)
    return place
