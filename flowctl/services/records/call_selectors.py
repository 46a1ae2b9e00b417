"""Turns the selectors that users write, tags and versions, into filters of calls."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice

from msgspec.structs import replace

from flowctl.base.text.formatting import printable
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import has_network
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tags import selector
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import Processor
from flowctl.services.control import Control
from flowctl.services.object_names import scope, words
lazy from flowctl.services.networks import code_versions, renamed_queues
lazy from flowctl.services.networks.versions import VersionAddress
lazy from flowctl.services.networks.versions import address as version_address
lazy from flowctl.services.networks.versions import is_address as is_version_address
lazy from flowctl.services.records import call_pages, tags

Tags = Iterable[object] | Mapping[str, object] | int | None
_Name = tuple[str, str]
"""A network and a processor."""
_UNKNOWN_TAG = (
    "tags are compared exactly and expire with the calls of their run; those from the input of a"
    " queued message may be recorded only when a worker receives it"
)
_HIDDEN_TAGS = "tags are compared exactly, and those from inputs are hidden from this account"


def selecting(
    control: Control, base: CallFilter, tagged: Tags = None, ran_by: str = ""
) -> CallFilter:
    """Return a filter that also requires tags of the run, and a version such as `shop/price@7`.

    A version stands for its code, so it includes the other versions with the same code.

    Raises:
        InvalidInput: a tag or the version is malformed.
        NotFound: the version names no network or processor.
    """
    call_filter = base if tagged in (None, "") else replace(base, tags=selector(tagged))
    if not ran_by:
        return call_filter

    every = control.store.flows.processors()
    network, processor, number = _address(control, ran_by, every)
    assert number is not None
    declared = _declared(network, processor, every)
    groups = {name: _names_in_records(control, name, every) for name in declared}

    same_code = {
        (*name, version)
        for own, versions in _with_same_code(control, declared, number, every).items()
        for name in groups[own]
        for version in versions - {number}
    }

    names = set[_Name]().union(*groups.values()) or {(network, processor)}
    return replace(
        call_filter, version=number, ran_by=tuple(sorted(names)), same_code=tuple(sorted(same_code))
    )


def run_ids(control: Control, call_filter: CallFilter, limit: int) -> list[RunId]:
    """Return the newest runs that the selectors of a filter match.

    With tags alone, runs without a record are included.

    Raises:
        NotFound: there is none.
    """
    if call_filter.version:
        runs = call_pages.runs(control, scope(control), having=call_filter)
        ids = [RunId(run.id) for run in islice(runs, limit)]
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
        message = f'no run matches "{text}"'
        if network:
            message += f" in {words(control, network).network} {network}"
        return NotFound("run", text, message=message, remedy=remedy)

    name = f"@{call_filter.version}"
    known = control.store.traffic.calls.versions(CallFilter(ran_by=call_filter.ran_by))
    if call_filter.version in known:
        remedy = "it ran other calls; remove a filter"
    elif listed := ", ".join(f"@{number}" for number in known[-10:] if number):
        remedy = (
            f"its recorded calls have {listed}; a version that did not change it, "
            "or only scaled it, runs none"
        )
    else:
        remedy = "check the name: flowctl ls calls"

    return NotFound("call", name, message=f"version {name} ran no such call", remedy=remedy)


def _declared(network: str, processor: str, every: Sequence[Processor]) -> list[_Name]:
    """Return the processors that a name in a version stands for; `shop@7` stands for all."""
    names = {(network, processor)} if processor else set()
    for candidate in every:
        original = candidate.spec.original
        if candidate.network == network and (original.user if original else "") == processor:
            names.add((network, candidate.name))
    return sorted(names)


def _with_same_code(
    control: Control, names: Sequence[_Name], number: int, every: list[Processor]
) -> dict[_Name, set[int]]:
    """Return the versions with the code of `number`; a copy has those of its original."""
    originals = {(one.network, one.name): one.spec.original for one in every}
    by_network = defaultdict[str, dict[_Name, frozenset[str]]](dict)
    for name in names:
        first = name
        while original := originals.get(first):
            first = original.network, original.name
        by_network[first[0]][name] = frozenset(
            own for _, own in _with_former(control, {first}, every)
        )

    versions: dict[_Name, set[int]] = {}
    for network, own_names in by_network.items():
        found = code_versions.with_same_code(control, network, number, set(own_names.values()))
        versions |= {name: found[own] for name, own in own_names.items()}
    return versions


def _names_in_records(control: Control, name: _Name, every: list[Processor]) -> set[_Name]:
    """Return the name of a processor, those of its copies, and their former names."""
    names = {name}
    while copies := {
        (candidate.network, candidate.name)
        for candidate in every
        if (original := candidate.spec.original) and (original.network, original.name) in names
    }.difference(names):
        names |= copies
    return _with_former(control, names, every)


def _with_former(control: Control, names: set[_Name], every: list[Processor]) -> set[_Name]:
    return names | renamed_queues.former_processors(control, names, every)


def _address(control: Control, text: str, every: list[Processor]) -> VersionAddress:
    name, _, number = text.partition("@")
    if not (is_version_address(text) and len(number) < 10 and int(number)):
        raise InvalidInput(
            f'invalid version "{text}"', remedy="write APP/PROCESSOR@NUMBER: shop/price@7"
        )
    if not has_network(name) and all(candidate.network != name for candidate in every):
        processor = control.store.flows.processor(name, control.settings.network)
        return VersionAddress(processor.network, processor.name, int(number))
    address = version_address(control, text)
    if not address.processor:
        control.store.flows.network(address.network)
    return address
