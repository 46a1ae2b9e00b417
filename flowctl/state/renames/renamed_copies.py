"""New names of networks and processors in the networks that use them as processors.

The name of a copy contains those of the processor that stands for its network and of its original,
as in `vat-rate`.

There, `vat` stands for the network `tax`, and `tax/rate` is the original. `Original.user` is `vat`.
"""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.model.addresses import Address, SocketName, address_of, processor_of, split_address
from flowctl.model.networks.flow import Original, ProcessorSpec
from flowctl.recipe.load.new_names import renamed_socket
from flowctl.state.db.database import Database
from flowctl.state.db.rows import bump_revision, exactly, record, select, update, write_stamp
from flowctl.state.db.tables import ProcessorRow
from flowctl.state.renames import renamed_links
lazy from flowctl.state.networks import embedded_networks, flow_queries

_FIELDS = (ProcessorRow.network, ProcessorRow.name, ProcessorRow.spec)
_SPEC = ProcessorRow.spec.cast("TEXT")


class RenamedCopy(Struct, frozen=True, kw_only=True):
    """A copy whose name follows from a new one."""

    network: str
    old: str
    new: str
    former: Original
    original: Original
    """With the new name of the original, or of the processor that stands for its network."""


def users(database: Database, address: Address) -> list[str]:
    """Return the other networks with copies of a network (`tax/`) or of a processor (`tax/rate.`).

    Networks that the user cannot see are left out.
    """
    network, name = split_address(address)
    if name:
        processor = processor_of(SocketName(name))
        networks = {copy.network for copy in copies(database, network, processor, processor)}
    else:
        networks = set(embedded_networks.users(database.unlimited, network))
    return sorted(user for user in networks - {network} if renamed_links.is_visible(database, user))


def rename_network(database: Database, old: str, new: str) -> None:
    """Replace the name of a network in the processors that stand for it, and in their copies.

    The copies keep their names and queues.

    Raises:
        Refused: the user cannot see a network that uses it.
    """
    networks = set()
    mentions = _SPEC.contains(f'"network":"{old}"')

    for user, name, spec in select(database.unlimited, _FIELDS, mentions):
        if spec.network == old:
            changed = replace(spec, network=new)
            record(database, "processor", name, "updated", "network", user)
        elif spec.original and spec.original.network == old:
            changed = replace(spec, original=replace(spec.original, network=new))
        else:
            continue

        _refuse_hidden(database, user, old)
        _write(database, user, name, changed)
        networks.add(user)

    for user in sorted(networks):
        bump_revision(database, user)


def copies(database: Database, network: str, old: str, new: str) -> list[RenamedCopy]:
    """Return the copies that are renamed with a processor, each after its original."""
    is_copy = _SPEC.contains('"original":{')
    rows = select(database.unlimited, _FIELDS, is_copy, order=_FIELDS[:2])
    known = [(user, name, spec.original) for user, name, spec in rows if spec.original]

    renamed_copies: list[RenamedCopy] = []
    renamed = [(network, old, new)]
    for renamed_in, was, becomes in renamed:  # copies of copies are appended
        for user, name, former in known:
            if (user, former.user) == (renamed_in, was):
                original = replace(former, user=becomes)
            elif (former.network, former.name) == (renamed_in, was):
                original = replace(former, name=becomes)
            else:
                continue

            copy = RenamedCopy(
                network=user,
                old=name,
                new=f"{original.user}-{original.name}",
                former=former,
                original=original,
            )
            renamed_copies.append(copy)
            renamed.append((user, name, copy.new))

    return renamed_copies


def check(database: Database, network: str, name: str, renamed: Sequence[RenamedCopy]) -> None:
    """Check that a processor can have another name, with these copies.

    Raises:
        Refused: it is a copy itself, or the user cannot see a copy.
    """
    where = exactly(ProcessorRow, network=network, name=name)
    for (spec,) in select(database, [ProcessorRow.spec], *where):
        if spec.original:
            whole = address_of(spec.original.network, spec.original.name)
            remedy = f"rename the original: flowctl rename processor {whole} NAME"
            raise Refused(f"{address_of(network, name)} is a copy of {whole}", remedy=remedy)
    for copy in renamed:
        _refuse_hidden(database, copy.network, network)


def follow(database: Database, copy: RenamedCopy) -> None:
    """Let a copy, which still has its former name, refer to the new one of its original."""
    network = copy.network
    original = copy.original
    spec = flow_queries.processor(database, copy.old, network).spec
    changed = replace(spec, original=original, group=original.user, sockets=())
    _write(database, network, copy.old, changed)
    if original.name == copy.former.name:
        return
    user = flow_queries.processor(database, original.user, network).spec
    names = {
        alias: renamed_socket(socket, copy.former.name, original.name)
        for alias, socket in user.open_sockets.items()
    }
    if names != user.open_sockets:
        _write(database, network, user.name, replace(user, open_sockets=names))


def _write(database: Database, network: str, name: str, spec: ProcessorSpec) -> None:
    where = exactly(ProcessorRow, network=network, name=name)
    update(database, ProcessorRow, where, spec=spec, **write_stamp(database))


def _refuse_hidden(database: Database, user: str, network: str) -> None:
    if not renamed_links.is_visible(database, user):
        raise Refused(
            f"a network that you cannot see uses {network} as a processor",
            remedy="ask an administrator",
        )
