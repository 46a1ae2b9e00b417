"""Rename processors and networks while they run; waiting messages move along.

Calls that were recorded before keep the old name, and are listed under both. One entry of the
change log is written, whose undo renames the object back.
"""

import re
from collections.abc import Mapping
from datetime import datetime

from msgspec import structs

from flowctl.errors import Conflict, InvalidInput
from flowctl.model.addresses import address_of, address_prefix
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.secret import Secret
from flowctl.recipe.changes.diff import diff, differences
from flowctl.recipe.load.new_names import renamed_network
from flowctl.recipe.syntax.scalars import NAME
from flowctl.services.control import Control
lazy from flowctl.base.config import encryption
lazy from flowctl.services import change_log
lazy from flowctl.services.access import accounts, former_rights
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.networks import (
    environment_plans,
    network_edits,
    ordered_tasks,
    renamed_queues,
    renamed_uses,
    reused_names,
)
lazy from flowctl.services.secret_keys import PrivateKeys

KIND = "name"
"""The kind of the difference that the change log stores for a new name."""


def rename_processor(control: Control, address: str, new: str, *, force: bool = False) -> str:
    """Rename a processor within its network, and return the network.

    Its workers continue. Plugs and canvases of all networks, and deployments, refer to the new
    name.

    Raises:
        NotFound: there is no such processor.
        Conflict: the new name is in use.
        Refused: it is a copy, another person locked a network that uses it, or the user cannot see
            one; or, without `force`, the order of its calls matters.
    """
    control.refuse_readonly()
    processor = processors.find(control, address)
    network = processor.network
    old = processor.name
    control.may_write(Right.DEVELOP, network)
    _check_name(new)
    _check_use(control, network, old, new)
    if not force:
        command = f"flowctl rename processor {address_of(network, old)} {new}"
        ordered_tasks.check_renaming(control, network, old, command)
    _carry_out(control, network, "processor", old, new)
    accounts.follow_processor(control, network, new)
    return network


def rename_network(control: Control, old: str, new: str, *, force: bool = False) -> str:
    """Rename a network with everything in it.

    Its workers are replaced, and its tokens and accounts follow.

    Returns whose rights have ended, and what an administrator has left to do for the accounts;
    empty if nothing.

    Raises:
        NotFound: there is no such network.
        Conflict: the new name is in use.
        Refused: its secrets cannot be decrypted here, another person locked a network that uses it,
            the user cannot see one, or a deleted network has left messages under the new name;
            or, without `force`, the order of its calls matters.
    """
    control.refuse_readonly()
    control.store.flows.network(old)
    control.may_write(Right.DEVELOP, old, new)
    _check_name(new)
    environment_plans.check_renaming(control, old, new)
    reused_names.check_renaming(control, old, new)
    if not force:
        ordered_tasks.check_renaming(control, old, "", f"flowctl rename app {old} {new}")
    notes = former_rights.warnings(control, new)
    former_rights.end(control, new)
    _carry_out(control, new, "network", old, new)
    notes.append(accounts.follow_network(control, new))
    return "; ".join(filter(None, notes))


def reverse(control: Control, entry: Entry, made: Entry, *, again: bool, force: bool) -> str:
    """Undo a renaming, or repeat it with `again`; `made` is the entry for this change.

    Returns what an administrator has left to do for the accounts; empty if nothing.

    Raises:
        Conflict: the object was renamed or deleted later.
    """
    change, *_ = entry.differences
    if not again:
        change = structs.replace(change, before=change.after, after=change.before)
    is_processor = change.name.startswith("processor/")
    if is_processor:
        _check_use(control, entry.network, str(change.before), str(change.after))
    if not force:
        renamed = (entry.network, str(change.before)) if is_processor else (str(change.before), "")
        command = f"flowctl {'redo' if again else 'undo'} {entry.id}"
        ordered_tasks.check_renaming(control, *renamed, command)

    network = entry.network if is_processor else str(change.after)
    _rename(control, change, structs.replace(made, network=network))
    if is_processor:
        accounts.follow_processor(control, network, str(change.after))
        return ""
    return accounts.follow_network(control, network)


def _carry_out(control: Control, network: str, kind: str, old: str, new: str) -> None:
    prefix = address_prefix(network) if kind == "processor" else ""
    entry = change_log.entry_of(
        control, "rename", f"flowctl rename {kind} {prefix}{old} {new}", network
    )
    change = Difference(kind=KIND, name=f"{kind}/{new}", before=old, after=new)
    objects = (f"{kind}/{old}", f"{kind}/{new}")
    result = f"{kind} {old} renamed to {new}"
    _rename(control, change, structs.replace(entry, objects=objects, result=result))


def _rename(control: Control, change: Difference, entry: Entry) -> None:
    """Rename an object and write the entry in one transaction, then move the messages."""
    old = str(change.before)
    new = str(change.after)
    network = entry.network
    is_network = change.name.startswith("network/")
    secrets = _for_network(control, old, new) if is_network else []
    store = control.store

    def work() -> tuple[None, Entry | None]:
        if is_network:
            _refuse_locked(control, old, entry)
            renamed_uses.rename_network(control, old, new, secrets)
            if store.accounts.current() is None:  # else the server does it
                store.tokens.follow_network(old, new)
            changed = _new_name(old, store.flows.spec(new))
        else:
            before = store.flows.spec(network)
            renamed_uses.rename_processor(control, network, old, new)
            changed = differences(diff(before, store.flows.spec(network)))
        written = structs.replace(entry, differences=(change, *changed))
        return None, written if control.author else None

    store.journal.keep(work)
    renamed_queues.follow_soon(control)


def _new_name(old: str, spec: NetworkSpec) -> tuple[Difference, ...]:
    """Return the difference between a network and itself under its former name."""
    bare = spec.alone()
    before = structs.replace(bare, name=old)
    return (Difference(kind="network", name=spec.name, before=before, after=bare),)


def _refuse_locked(control: Control, network: str, entry: Entry) -> None:
    """Refuse to rename a network if another person locked it, or a processor in it."""
    names = [processor.name for processor in control.store.flows.processors(network)]
    objects = (f"network/{network}", *(f"processor/{name}" for name in names))
    change = Difference(kind="network", name=network, before=network)
    requested = structs.replace(
        entry, network=network, objects=objects, undoes=0, differences=(change,)
    )
    control.store.journal.check_locks(requested)


def _check_name(name: str) -> None:
    if not re.fullmatch(NAME, name):
        remedy = "a name begins with a letter, followed by letters, digits, - and _"
        raise InvalidInput(f'invalid name "{name}"', remedy=remedy)


def _check_use(control: Control, network: str, old: str, new: str) -> None:
    """Check that a processor can have another name, and that the network stays valid."""
    spec = control.store.flows.spec(network)
    if any(processor.name == new for processor in spec.processors):
        raise Conflict(f'processor "{new}" exists', remedy="choose another name")
    network_edits.edit(control, network, lambda spec: renamed_network(spec, old, new))


def change_renamed(
    control: Control, names: Mapping[str, str], spec: NetworkSpec, as_of: datetime | None = None
) -> None:
    """Rename processors of a network, then make it match `spec`, in the caller's transaction."""
    flows = control.store.flows
    network = spec.name
    for old, new in names.items():
        renamed_uses.rename_processor(control, network, old, new)
    flows.apply(diff(flows.spec(network), spec), expect=None, as_of=as_of)


def _for_network(control: Control, old: str, new: str) -> list[Secret]:
    """Return the secrets of a network, encrypted for its new name.

    Raises:
        Refused: this host cannot decrypt them.
    """
    secrets = control.store.secrets.list_with_former(old)
    if not secrets:
        return []
    keys = PrivateKeys(control.settings.secret_keys)
    key = control.store.secrets.encryption_keys()[0]
    return [
        structs.replace(
            secret,
            network=new,
            key_id=key.id,
            encrypted=encryption.encrypt(
                keys.decrypt(secret), key.public_key, address_of(new, secret.own_name)
            ),
        )
        for secret in secrets
    ]
