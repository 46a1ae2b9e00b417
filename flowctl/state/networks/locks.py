"""Locks of networks and processors, checked in the transaction of every change by a person.

The change log has an entry for each of these changes, so all interfaces pass this check.

A lock with an empty `name` is that of the whole network.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from flowctl.errors import Refused
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    address_of,
    live_queue,
    network_of,
    processor_of,
    trashed_queue,
)
from flowctl.model.cluster.access import Right, Role, Token
from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.cluster.rollouts import SCHEDULER
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.words import OF_APPS, OF_RECIPES
from flowctl.state.db.database import Database
from flowctl.state.db.rows import delete, exactly, insert, load, select, within
from flowctl.state.db.tables import ObjectLockRow, PlugRow, SocketRow, TokenRow
from flowctl.state.networks.socket_reader import SocketReader
lazy from flowctl.state.accounts.accounts import Accounts


def locks(database: Database, network: str = "") -> list[Lock]:
    """Return the locks in a network, or all."""
    order = (ObjectLockRow.network, ObjectLockRow.kind, ObjectLockRow.name)
    return load(database, Lock, ObjectLockRow, *within(ObjectLockRow, network=network), order=order)


def write_lock(database: Database, lock: Lock) -> None:
    """Lock an object, or replace its lock."""
    remove_lock(database, lock.network, lock.name)
    insert(database, ObjectLockRow, [msgspec.structs.asdict(lock)])


def remove_lock(database: Database, network: str, processor: str) -> None:
    """Unlock a processor, or the network if the name is empty."""
    delete(database, ObjectLockRow, *exactly(ObjectLockRow, network=network, name=processor))


def replace_locks(database: Database, old: Iterable[Lock], new: Iterable[Lock]) -> None:
    """Replace locks of a network; equal ones are not written."""
    for lock in set(old) - set(new):
        remove_lock(database, lock.network, lock.name)
    for lock in set(new) - set(old):
        write_lock(database, lock)


def refuse_locked(
    database: Database, held: Iterable[Lock], entry: Entry, changed: Sequence[Difference]
) -> None:
    """Refuse a change of objects that another person had locked, except to administrators.

    `changed` are the differences that the change makes.

    Raises:
        Refused: the message contains all such locks.
    """
    others = [lock for lock in held if lock.locked_by != entry.who]
    if not others or entry.action == "unlock":  # which compares the owner itself
        return
    if entry.interface == SCHEDULER:
        return
    concerned = _affected_processors(database, entry, changed)
    broken = [
        lock
        for lock in others
        if lock.network in concerned and (not lock.name or lock.name in concerned[lock.network])
    ]
    if broken:
        refuse(database, broken, entry.who)


def refuse(database: Database, broken: Sequence[Lock], who: str, *, force: bool = False) -> None:
    """Refuse a change that these locks of others prevent.

    Accounts and tokens of administrators are exempt.

    `force` permits it where people share an account, so that there is no administrator, and to the
    HTTP API, which has checked the right of the token.

    Raises:
        Refused: the message contains all locks.
    """
    account = Accounts(database).current()
    # Only such an account may act for a token, which `who` then names.
    is_server = account is None or account.role is Role.API or account.may(Right.ADMINISTER)
    if is_server and (token := _token(database, who)):
        is_permitted = token.role is Role.ADMIN
    elif account is None or account.role is Role.API:
        is_permitted = force
    else:
        is_permitted = Right.ADMINISTER in account.rights
    if is_permitted:
        return
    first = broken[0]
    address = address_of(first.network, first.name) if first.name else first.network
    words = OF_APPS if SocketReader(database).are_apps(first.network) else OF_RECIPES
    other = f"remove the lock: flowctl unlock {words.of(first.kind)} {address} --force"
    raise Refused(
        "; ".join(lock.describe(words.of(lock.kind)) for lock in broken),
        remedy=f"ask {first.locked_by}, or {'an administrator' if account else other}",
    )


def _token(database: Database, who: str) -> Token | None:
    """Return the token that has this name in the history."""
    tokens = load(database.unlimited, Token, TokenRow, TokenRow.name == who.partition(" ")[0])
    return next((token for token in tokens if token.author == who), None)


def _affected_processors(
    database: Database, entry: Entry, changed: Sequence[Difference]
) -> dict[str, set[str]]:
    """Return the networks that a change concerns, each with its processors that it concerns."""
    named = [name.partition("/")[::2] for name in entry.objects]
    affected: dict[str, set[str]] = {}
    for queue in (QueueName(name) for kind, name in named if kind == "queue"):
        affected.setdefault(network_of(queue), set()).update(_consumers(database, queue))
    # New workers for the same recipe are no difference, nor are changes of calls.
    others = {name for kind, name in named if kind == "processor" and not entry.undoes}
    if changed or others or any(kind in {"secret", "network"} for kind, _ in named):
        affected.setdefault(entry.network, set()).update(others, *map(_processors, changed))
    return affected


def _processors(changed: Difference) -> set[str]:
    """Return the processors that a difference concerns; for a plug those at both ends."""
    if changed.kind in {"processor", "requested", "gate"}:
        return {changed.name}
    if changed.kind in {"socket", "code", "pause"}:
        return {processor_of(SocketName(changed.name))}
    if changed.kind == "lock":
        return {changed.name.removeprefix("processor/")}
    if changed.kind not in {"plug", "deployment"}:
        return set()

    processors: set[str] = set()
    for value in (changed.before, changed.after):
        spec: dict[str, Any] = msgspec.to_builtins(value) or {}
        processors |= {
            processor_of(spec[key]) for key in ("source", "target", "processor") if key in spec
        }
    return processors


def _consumers(database: Database, queue: QueueName) -> set[str]:
    """Return the processors whose messages a queue contains."""
    queue = trashed_queue(queue)
    direct = select(database, [SocketRow.processor], SocketRow.queue == live_queue(queue))
    in_network = PlugRow.network == network_of(queue)
    carried = select(database, [PlugRow.source, PlugRow.target], in_network, PlugRow.queue == queue)
    return {processor_of(name) for row in (*direct, *carried) for name in row}
