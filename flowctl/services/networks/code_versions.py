"""Finds the versions in which a processor has run the same code.

Code is all that decides what a function computes: its source, packages and variables. A paused
schedule, or another timeout or limit, makes a version too, but no other code.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import Any

from msgspec import UNSET, json

from flowctl.model.addresses import SocketName, processor_of, short_name_of
from flowctl.model.cluster.journal import RELEASING, Difference, Entry
from flowctl.recipe.changes.changed_functions import CODE_OF_PROCESSOR, CODE_OF_SOCKET, IN_PLACE
from flowctl.services.control import Control
from flowctl.services.networks import versions
from flowctl.services.networks.versions import PlainObjects, VersionAddress


def with_same_code(
    control: Control, network: str, number: int, names: Collection[frozenset[str]]
) -> dict[frozenset[str], set[int]]:
    """Return for some processors the versions in which each had the code of version `number`.

    Each processor is given by its present and former names. If that version has not changed a
    processor, or has expired, it is the only one.
    """
    groups = {name: own for own in names for name in own}
    codes = {own: dict[int, bytes]() for own in names}
    edits = dict.fromkeys(names, 0)

    for entry, objects in _newest_first(control, network):
        changed = {_processor_of(difference) for difference in entry.differences}
        for name, code in _codes(objects, changed & groups.keys()).items():
            codes[groups[name]][entry.version] = json.encode([edits[groups[name]], code])

        for difference in entry.differences:
            if difference.name in groups and _has_edited_files(entry, difference):
                edits[groups[difference.name]] += 1

    return {
        own: {number, *(version for version, code in known.items() if code == known.get(number))}
        for own, known in codes.items()
    }


def _newest_first(control: Control, network: str) -> Iterator[tuple[Entry, PlainObjects]]:
    """Yield the versions, each with its objects; these change with the next."""
    objects = versions.plain_objects(versions.spec(control, VersionAddress(network)))
    for page in versions.pages(control, network):
        for entry in page:
            yield entry, objects
            versions.take_back(objects, entry)


def _processor_of(difference: Difference) -> str:
    if difference.kind == "socket":
        return processor_of(SocketName(difference.name))
    return difference.name if difference.kind == "processor" else ""


def _codes(objects: PlainObjects, processors: Collection[str]) -> dict[str, Any]:
    """Return the fields that make the code of each of these processors that exists."""
    sockets = defaultdict[str, dict[str, Any]](dict)
    for (kind, name), socket in objects.items() if processors else ():
        if kind == "socket" and socket and (owner := processor_of(SocketName(name))) in processors:
            fields = [socket.get(field) for field in CODE_OF_SOCKET]
            sockets[owner][short_name_of(SocketName(name))] = fields

    return {
        name: ([processor.get(field) for field in CODE_OF_PROCESSOR], sorted(sockets[name].items()))
        for name in processors
        if (processor := objects.get(("processor", name)))
    }


def _has_edited_files(entry: Entry, difference: Difference) -> bool:
    """Return whether a change has found other code in files of which no version is stored."""
    if difference.kind != "processor" or not (difference.before and difference.after):
        return False
    if difference.is_edited is not UNSET:
        return difference.is_edited

    # 0.9.0 has marked an edit only if nothing else of the processor changed.
    is_in_place = difference.after["source"]["kind"] in IN_PLACE
    return difference.before == difference.after or (is_in_place and entry.action in RELEASING)
