"""Copies of networks that others use as processors; each change of a recipe updates them.

A transaction that changes a network also updates its copies, so both always have the same
processors and plugs.

For example, the processor `vat` of `shop` stands for the network `tax` (`spec.network`). Then
`shop` uses `tax`, and has a copy `vat-rate` of the processor `rate` of `tax` (`spec.original`). The
declared network has no copies, as in its recipe.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache

from msgspec.structs import replace

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import Address, address_prefix, network_in
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import DesiredState
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.changes.diff import Changes, diff, differences, revert, with_edited
from flowctl.state.db.database import Database
from flowctl.state.db.rows import bump_revision, exactly, record, select, update
from flowctl.state.db.tables import NetworkRow, ProcessorRow
from flowctl.state.networks.changed_plugs import update_waiting_calls
from flowctl.state.networks.locks import locks
from flowctl.state.networks.moved_sockets import carry_out_all
lazy from flowctl.recipe.load.embedding import expand_networks, new_crossings
lazy from flowctl.recipe.syntax.diagnostics import Notes
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.networks import flow_queries, network_links, rollout_versions

_SPEC = ProcessorRow.spec.cast("TEXT")


def with_copies(database: Database, changes: Changes) -> Changes:
    """Return changes of a recipe with those that they need in the copies of other networks.

    Raises:
        Refused: a plug has no open socket to lead to, or the network would contain itself.
    """
    specs = (spec for change in changes.of("processor") for spec in (change.before, change.after))
    is_new_user = any(isinstance(spec, ProcessorSpec) and spec.network for spec in specs)
    if not is_new_user and not _has_copies(database, changes.network):
        return changes
    present = None if changes.new else flow_queries.spec(database, changes.network)
    before = DesiredState(spec=declared_spec(present), requested={}) if present else None
    target = revert(before, differences(changes), again=True)
    if target is None:
        return changes
    after = _expand(database, target.spec, present)
    edited = {change.name: change.edited for change in changes.changes if change.edited}
    return with_edited(diff(present, after), after, edited)


def with_own_copies(database: Database, changes: Changes) -> Changes:
    """Do the same as `with_copies`, but leave outdated copies as they are."""
    outdated = with_copies(database, replace(changes, changes=())).changes
    needed = with_copies(database, changes).changes
    return replace(changes, changes=tuple(change for change in needed if change not in outdated))


def refuse_canaries(database: Database, changes: Changes, ignored: Collection[str] = ()) -> None:
    """Refuse to begin using a network during its rollout: the copies would have only its canary."""
    for change in changes.of("processor"):
        before, after = (getattr(spec, "network", "") for spec in (change.before, change.after))
        is_new_use = after and after != before and after not in ignored
        if is_new_use and (rollout := rollout_versions.active(database, after)):
            raise Refused(
                f"{change.name} cannot use network {after} while canary {rollout.name} runs",
                remedy=f"wait for its verdict: flowctl rollout status {rollout.name} --wait",
            )


def _has_copies(database: Database, network: str) -> bool:
    where = [*exactly(ProcessorRow, network=network), _SPEC.contains('"original":{')]
    return bool(select(database, [ProcessorRow.name], *where, limit=1))


def _expand(
    database: Database,
    spec: NetworkSpec,
    present: NetworkSpec | None,
    planned: NetworkSpec | None = None,
) -> NetworkSpec:
    """Return a declared network with its copies of others; `planned` replaces one of these."""

    @cache
    def find(name: str) -> NetworkSpec | None:
        if planned and name == planned.name:
            return planned
        try:
            return flow_queries.spec(database, name)
        except NotFound:
            return None

    notes = Notes()
    expanded = expand_networks(spec, find, notes, present=present)
    for problem in notes.in_order():
        raise Refused(problem.message, remedy=problem.remedy)
    # Only new ones: what an earlier release accepted can still be changed and restored.
    if present:
        for crossing in new_crossings(spec, find, present):
            raise Refused(crossing.message, remedy=crossing.remedy)
    return expanded


def update_copies(database: Database, changes: Changes) -> None:
    """Update the copies of a network that has changed, in all networks that use it.

    The scheduler updates those in networks that the account may not develop, or that others locked.
    It also follows mere changes of the concurrency, which are frequent and would have to search all
    networks.

    Raises:
        Refused: one of them needs a socket that the network no longer has.
    """
    if all(change.fields == ("cpus",) for change in changes.changes):
        return
    unlimited = database.unlimited
    for user in _changeable_networks(unlimited, users(unlimited, changes.network)):
        with _naming_user(database, user, changes.network):
            renew_copies(unlimited, user, changes)


def check_users(database: Database, target: NetworkSpec, ignored: Collection[str]) -> None:
    """Raise what `update_copies` would if a network became `target`; this only reads."""
    unlimited = database.unlimited
    others = [user for user in users(unlimited, target.name) if user not in ignored]
    if others and any(processor.network for processor in target.processors):
        if not {processor.network for processor in target.processors}.isdisjoint(ignored):
            return
        target = _expand(database, target, flow_queries.spec(database, target.name))

    for user in _changeable_networks(unlimited, others):
        present = flow_queries.spec(unlimited, user)
        with _naming_user(database, user, target.name):
            _expand(unlimited, declared_spec(present), present, target)


def changes_of_users(database: Database, target: NetworkSpec) -> list[tuple[Changes, NetworkSpec]]:
    """Return the changes and results in the networks that use one, if it became `target`.

    Raises:
        Refused: one of them needs a socket that the network would no longer have.
    """
    if any(processor.network for processor in target.processors):
        target = _expand(database, target, flow_queries.spec(database, target.name))
    return _changes_after(database, target)


def _changes_after(database: Database, target: NetworkSpec) -> list[tuple[Changes, NetworkSpec]]:
    found = []
    for name in users(database, target.name):
        present = flow_queries.spec(database, name)
        after = _expand(database, declared_spec(present), present, target)
        found += [(diff(present, after), after), *_changes_after(database, after)]
    return found


@contextmanager
def _naming_user(database: Database, user: str, network: str) -> Iterator[None]:
    """Say in a refusal that it concerns another network, which uses this one."""
    try:
        yield
    except Refused as error:
        (name,) = _visible(database, [user])
        message = f"{name} uses network {network}: {error.message}"
        raise Refused(message, remedy=f"change {name} first") from error


def renew_copies(database: Database, user: str, changes: Changes | None = None) -> None:
    """Compare the copies in a network with the networks that it uses, and update them.

    `changes` are those of a network that it uses.

    Raises:
        Refused: it needs a socket that does not exist, or a network that uses it does.
    """
    present = flow_queries.spec(database, user)
    after = _expand(database, declared_spec(present), present)
    edited = _edited_files(after, changes) if changes else {}
    further = with_edited(diff(present, after), after, edited)
    if further.is_empty:
        return
    carry_out_all(database, further)
    update_waiting_calls(database, further)
    network_links.check_links(database, further)
    bump_revision(database, user)
    record(database, "network", user, "updated", "follows the networks that it uses", user)
    update_copies(database, further)


def _edited_files(spec: NetworkSpec, changes: Changes) -> dict[str, tuple[str, ...]]:
    """Return the edited code files of copies, whose executors must load them again."""
    files = {(changes.network, change.name): change.edited for change in changes.changes}
    return {
        copy.name: edited
        for copy in spec.processors
        if copy.original and (edited := files.get((copy.original.network, copy.original.name)))
    }


def _changeable_networks(database: Database, networks: Sequence[str]) -> list[str]:
    """Return the networks whose recipes the present account may change, unless others lock them."""
    if not networks:
        return []

    account = Accounts(database).current()
    if account is None:
        return list(networks)
    permitted = [name for name in networks if account.may(Right.DEVELOP, name)]
    if Right.ADMINISTER in account.rights:  # it ignores locks
        return permitted
    locked = {lock.network for lock in locks(database) if lock.locked_by != account.name}
    return [name for name in permitted if name not in locked]


def users(database: Database, network: str) -> list[str]:
    """Return the networks that use one as a processor."""
    fields = (ProcessorRow.network, ProcessorRow.spec)
    rows = select(database, fields, _SPEC.contains(f'"network":"{network}"'))
    return sorted({user for user, spec in rows if spec.network == network})


def refuse_used(database: Database, network: str, ignored: Collection[str] = ()) -> None:
    """Refuse to delete a network while others than `ignored` use it as a processor.

    Raises:
        Refused: there is such a network.
    """
    others = [user for user in users(database.unlimited, network) if user not in ignored]
    if user_names := _visible(database, others):
        raise Refused(
            f"network {network} cannot be deleted: {user_names[0]} uses it as a processor",
            remedy=f"remove it from {user_names[0]} first",
        )


def _visible(database: Database, users: Sequence[str]) -> list[str]:
    """Return networks as messages name them, hiding the names that the user may not see."""
    known = {name for (name,) in select(database, [NetworkRow.name])} if users else set()
    return [f"network {user}" if user in known else "another network" for user in users]


def follow_renaming(
    database: Database, old: Address, new: Address, plugs: Mapping[str, str] = frozendict()
) -> None:
    """Replace the start of addresses in the declared plugs of processors that are networks.

    `old` and `new` are such as `shop/` or `shop/price.`. `plugs` are the new names of plugs of that
    network.
    """
    home = network_in(old)
    fields = (ProcessorRow.network, ProcessorRow.name, ProcessorRow.spec)
    for network, name, spec in select(database, fields, _SPEC.contains('"wiring":[{')):
        # Within its own network, an address does not contain the network.
        start = address_prefix(home) if network == home else ""
        ends = (old.removeprefix(start), new.removeprefix(start))
        names = plugs if start else {}
        if not ends[0]:
            continue
        wiring = tuple(
            sorted((_rename_ends(plug, *ends, names) for plug in spec.wiring), key=plug_name)
        )
        if wiring != spec.wiring:
            where = exactly(ProcessorRow, network=network, name=name)
            update(database, ProcessorRow, where, spec=replace(spec, wiring=wiring))


def _rename_ends(plug: PlugSpec, old: str, new: str, names: Mapping[str, str]) -> PlugSpec:
    """Return a declared plug with new ends; it keeps the name of the plug with the messages."""
    source, target, gather = (
        new + end.removeprefix(old) if end.startswith(old) else end
        for end in (plug.source, plug.target, plug.gather)
    )
    name = names.get(plug_name(plug), plug_name(plug))
    bare = replace(plug, source=source, target=target, gather=gather, name="")
    return bare if name == plug_name(bare) else replace(bare, name=name)
