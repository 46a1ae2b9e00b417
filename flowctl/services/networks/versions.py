"""Versions of networks: list and compare them; `restoring.py` restores one.

Each change of a recipe makes a version. It is an entry of the change log, which contains the former
state of what was changed. The recipe of a version is the present one, with the former state of
everything that was changed later.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import islice
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.addresses import address_of, socket_prefix
from flowctl.model.cluster.journal import RECIPE_KINDS, Difference, Entry
from flowctl.model.cluster.rollouts import Rollout
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.snapshots import CodeChange
from flowctl.recipe.changes.diff import Changes, diff, differences, revert
from flowctl.recipe.changes.rebase import rebase
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.object_names import scope, split, the_network
lazy from flowctl.model.networks.hidden_variables import shown_network
lazy from flowctl.recipe.load.dump import dump
lazy from flowctl.services.sources import code_changes

_ROWS = 500
_CONTENT = ("snapshot", "commit", "code")
"""The keys of a source that identify its code."""
PlainObjects = dict[tuple[str, str], Any]
"""The objects of a network as plain values, by kind and name; None for one that is absent."""
_KINDS = {"network": "network", "net": "network", "processor": "processor", "proc": "processor"}


class VersionAddress(NamedTuple):
    """A network, or one of its processors, in a version."""

    network: str
    processor: str = ""
    """Empty for the whole network."""
    number: int | None = None
    """None for the present state."""

    def __str__(self) -> str:
        """Return the address as users write it."""
        name = address_of(self.network, self.processor) if self.processor else self.network
        return name if self.number is None else f"{name}@{self.number}"


def address(control: Control, text: str) -> VersionAddress:
    """Read `shop`, `shop@12`, `shop/price` or `shop/price@12`.

    An empty name is the selected network.

    Raises:
        InvalidInput: the number is invalid, or the network is ambiguous.
    """
    name, at, number = text.partition("@")
    if at and not (number.isascii() and number.isdigit()):
        raise InvalidInput(f'invalid version "{text}"', remedy="write APP@NUMBER: shop@12")
    head, slash, rest = name.partition("/")
    kind = _KINDS.get(head, "") if slash else "network"
    name = rest if slash and kind else name
    version = int(number) if at else None
    if kind == "network":
        return VersionAddress(the_network(control, name), "", version)
    network, processor = split(control, name)
    return VersionAddress(the_network(control, network), processor, version)


def is_address(text: str) -> bool:
    """Return whether a text names a version, and not a file."""
    name, at, number = text.partition("@")
    return bool(name and at) and number.isascii() and number.isdigit()


def pages(control: Control, network: str = "", processor: str = "") -> Iterator[list[Entry]]:
    """Yield the versions of a network, or of all, newest first.

    With a processor, only those that changed it are included.
    """
    before = 0
    while page := control.store.journal.entries(
        network=scope(control, network), versions=True, before=before, limit=_ROWS
    ):
        yield [entry for entry in page if not processor or _concerns(entry, processor)]
        before = page[-1].id


def list_versions(
    control: Control, network: str = "", processor: str = "", limit: int = 20
) -> list[Entry]:
    """Return the newest versions first."""
    if not processor:
        return control.store.journal.entries(
            network=scope(control, network), versions=True, limit=limit
        )
    return list(islice((e for page in pages(control, network, processor) for e in page), limit))


def _concerns(entry: Entry, processor: str) -> bool:
    return any(
        name == f"processor/{processor}" or name.startswith(f"socket/{socket_prefix(processor)}")
        for name in entry.objects
    )


class Version(Struct, frozen=True, kw_only=True):
    """One version of a network or processor."""

    name: str
    """Its address, such as `shop@12`."""
    entry: Entry
    """The change that made it."""
    changes: Changes
    """What this change changed."""
    later: Changes
    """What was changed since then."""
    code: tuple[CodeChange, ...]
    """The files of `changes`."""
    later_code: tuple[CodeChange, ...]
    """The files of `later`."""


def find(control: Control, text: str) -> Version:
    """Return the version with this address.

    Raises:
        NotFound: there is no such version, or it has expired.
    """
    version_address = versioned_address(control, text)
    if not version_address.number:
        raise NotFound(
            "version", str(version_address), remedy=f"flowctl versions {version_address.network}"
        )
    # Newest first: the last entry is the change that made the version.
    present, changed = control.store.journal.since_version(
        version_address.network, version_address.number
    )
    before = _without(version_address.network, present, changed)
    after = _without(version_address.network, present, changed[:-1])
    after = _with_deferred(after, changed[-1], _rollouts(control, version_address.network))

    processor = version_address.processor
    is_newest = len(changed) == 1
    return Version(
        name=str(version_address),
        entry=changed[-1],
        changes=_changes(version_address, before, after),
        later=_changes(version_address, after, present),
        code=code_changes.between(control, before, after, processor),
        later_code=() if is_newest else code_changes.between(control, after, present, processor),
    )


def spec(control: Control, version_address: VersionAddress) -> NetworkSpec | None:
    """Return the recipe of a version, or the present one; None if the network did not exist.

    Raises:
        NotFound: there is no such version, or it has expired.
    """
    network = version_address.network
    if version_address.number is None:
        try:
            return control.store.flows.newest_spec(network)
        except NotFound:
            return None

    stored, changed = control.store.journal.since_version(network, version_address.number)
    if not version_address.number:
        return _without(network, stored, changed)
    former = _without(network, stored, changed[:-1])
    return _with_deferred(former, changed[-1], _rollouts(control, network))


def _rollouts(control: Control, network: str) -> list[Rollout]:
    return control.store.rollouts.latest(network, None)


def _with_deferred(
    network: NetworkSpec | None, entry: Entry, rollouts: Iterable[Rollout]
) -> NetworkSpec | None:
    """Return a version with the deferred changes of the rollout during which it was made.

    A later change of an operator has recorded the former values of the trial, which lacks them.
    """
    for rollout in rollouts:
        is_before_end = rollout.ended_at is None or entry.at < rollout.ended_at
        if network and rollout.version <= entry.version and is_before_end:
            return rebase(network, rollout.deferred)
    return network


def with_sources_of(control: Control, recipe: NetworkSpec) -> Iterator[tuple[Entry, NetworkSpec]]:
    """Yield the versions in which a processor had the upload, commit or code that a recipe has.

    The newest is first. The others are not decoded, since a network can have thousands.
    """
    network = recipe.name
    present = spec(control, VersionAddress(network))
    required = {
        ("processor", processor.name): msgspec.to_builtins(processor.source)
        for processor in recipe.processors
    }

    rollouts = _rollouts(control, network)
    objects = plain_objects(present)
    for entry in (entry for page in pages(control, network) for entry in page):
        sources = ((objects[key]["source"], required[key]) for key in required if objects.get(key))
        is_same = any(all(old.get(key, "") == new[key] for key in _CONTENT) for old, new in sources)
        former = _decode(network, present, objects) if is_same else None
        if former := _with_deferred(former, entry, rollouts):
            yield entry, former
        take_back(objects, entry)


def spec_at(control: Control, network: str, moment: datetime) -> tuple[NetworkSpec | None, int]:
    """Return the recipe that a network had at a moment, and its version.

    The recipe is None if the network did not exist.

    Raises:
        NotFound: a change since then has expired.
    """
    entries = (entry for page in pages(control, network) for entry in page)
    number = next((entry.version for entry in entries if entry.at <= moment), 0)
    if not number and _creation(control, network, moment) > moment:
        return None, 0
    present, changed = control.store.journal.since_version(network, number)
    later = [entry for entry in changed if entry.at > moment]
    return _without(network, present, later), number


def _creation(control: Control, network: str, default: datetime) -> datetime:
    """Return when a network was created.

    Daemons and earlier releases do not record that as a change.
    """
    known = control.store.flows.networks()
    return next((candidate.created_at for candidate in known if candidate.name == network), default)


def export(control: Control, text: str) -> str:
    """Return the recipe of a version as text; for a processor that of a network with only this one.

    Raises:
        NotFound: there is no such version, or it has expired.
    """
    version_address = versioned_address(control, text)
    return dump(shown_network(require_existing(spec(control, version_address), version_address)))


def compare(control: Control, old: str, new: str = "") -> Plan:
    """Return the changes from one version to another, by default to the present state.

    Raises:
        NotFound: there is no such version, or it has expired.
        InvalidInput: the versions are of different objects.
    """
    first = versioned_address(control, old)
    second = versioned_address(control, new) if new else first._replace(number=None)
    if first[:2] != second[:2]:
        raise InvalidInput(
            f"{old} and {new} are versions of different objects",
            remedy=f"flowctl diff {old} {first._replace(number=second.number)}",
        )
    target = spec(control, second)
    recipe = Recipe(spec=target or NetworkSpec(name=first.network), source=str(second))
    former = spec(control, first)
    changes = _changes(first, former, target)

    # By number, since two versions of a `path` source can have equal recipes and different files.
    newest = [entry.version for entry in list_versions(control, first.network, limit=1)]
    is_same = first.number in (newest if second.number is None else [second.number])
    code = () if is_same else code_changes.between(control, former, target, first.processor)

    return Plan(recipe=recipe, revision=None, changes=changes, waiting={}, code=code)


def versioned_address(control: Control, text: str) -> VersionAddress:
    """Read an address that must have a number; raises `NotFound` if it has none."""
    version_address = address(control, text)
    if version_address.number is None:
        remedy = f"write {text}@NUMBER; flowctl versions {text} lists them"
        raise NotFound("version", text, remedy=remedy)
    return version_address


def require_existing(network: NetworkSpec | None, version_address: VersionAddress) -> NetworkSpec:
    """Return the network, or one with only the processor of the address."""
    if network is None:
        raise Refused(
            f"{version_address.network} did not exist in version {version_address.number}",
            remedy=f"choose another one: flowctl versions {version_address.network}",
        )
    if version_address.processor and not _only(network, version_address.processor).processors:
        raise NotFound(
            "processor",
            str(version_address),
            remedy=f"flowctl versions {version_address._replace(number=None)}",
        )
    return _only(network, version_address.processor)


def _changes(
    version_address: VersionAddress, old: NetworkSpec | None, new: NetworkSpec | None
) -> Changes:
    old, new = (network and _only(network, version_address.processor) for network in (old, new))
    if old is None and new is None:
        return Changes(network=version_address.network, new=False)
    return diff(old, new)


def _only(network: NetworkSpec, processor: str) -> NetworkSpec:
    """Return a network with only this processor; with all of them if the name is empty."""
    if not processor:
        return network
    selected = tuple(candidate for candidate in network.processors if candidate.name == processor)
    return NetworkSpec(name=network.name, strategy=network.strategy, processors=selected)


def _without(
    network: str, present: NetworkSpec | None, later: Iterable[Entry]
) -> NetworkSpec | None:
    """Return a network in which every field that was changed later has its former value.

    The newest change comes first.
    """
    objects = plain_objects(present)
    for entry in later:
        take_back(objects, entry)
    return _decode(network, present, objects)


def plain_objects(network: NetworkSpec | None) -> PlainObjects:
    """Return the objects of a network, or none."""
    parts = differences(diff(None, network)) if network else ()
    return {_key(difference): msgspec.to_builtins(difference.after) for difference in parts}


def take_back(objects: PlainObjects, entry: Entry) -> None:
    """Give objects the state that they had before a change."""
    for difference in entry.differences:
        if difference.kind in RECIPE_KINDS:
            objects[_key(difference)] = _former(objects.get(_key(difference)), difference)


def _decode(network: str, present: NetworkSpec | None, objects: PlainObjects) -> NetworkSpec | None:
    """Return the network of these objects, with its present name if it was renamed."""
    removals = [
        Difference(kind=kind, name=name, before=value)
        for (kind, name), value in objects.items()
        if value is not None
    ]
    if all(difference.kind != "network" for difference in removals):
        return None
    state = revert(None, removals)
    comments = present.comments if present else ()
    return structs.replace(state.spec, name=network, comments=comments) if state else None


def _key(changed: Difference) -> tuple[str, str]:
    return changed.kind, "" if changed.kind == "network" else changed.name


def _former(value: Any, changed: Difference) -> Any:
    """Return an object, as plain values, without a change of some of its fields."""
    if changed.before is None or changed.after is None:
        return changed.before
    if value is None:  # it never existed, or a program without a change log deleted it
        return None
    fields = changed.before.items()
    former = {name: old for name, old in fields if old != changed.after.get(name)}
    if changed.after.get("scale"):  # the scheduler has set the concurrency since then
        former["cpus"] = changed.before["cpus"]
    return value | former
