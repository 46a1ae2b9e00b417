"""Delete objects: find one, plan what goes with it, and carry that out after a confirmation."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied, InvalidInput
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import network_edits, plugs, sockets
from flowctl.services.networks.plans import Plan
lazy from flowctl.services import object_names
lazy from flowctl.services.access import accounts
lazy from flowctl.services.calls import calls
lazy from flowctl.services.cluster import fleet, running_calls
lazy from flowctl.services.networks import affected, environment_removal, networks
lazy from flowctl.services.queues import backlog, queues
lazy from flowctl.services.records import call_changes

ENVIRONMENT = "environment"
"""A kind that only `delete` has, since it is only a part of the names of networks."""


@dataclass(frozen=True)
class Deletion:
    """A deletion that is possible and not yet carried out."""

    subject: str
    """The object, and what is deleted with it, as a question names them."""
    carry_out: Callable[[], Iterator[str]]
    """Delete; each step yields a sentence when it is done."""
    plan: Plan | None = None
    warnings: Sequence[str] = ()
    """What `undo` does not bring back."""


def prepare(
    control: Control, kind: str, name: str, *, purge: bool = False, force: bool = False
) -> Deletion:
    """Return the deletion of an object; the kinds are those of the operation `delete`.

    `purge` deletes waiting messages, too. `force` deletes the object although messages are waiting,
    or although the agent still has deployments.

    Raises:
        NotFound: there is no such object.
        InvalidInput: the scheduler manages the object.
    """
    return _PREPARE[kind](control, name, purge=purge, force=force)


def _network(control: Control, name: str, *, purge: bool, force: bool) -> Deletion:
    networks.topology(control, name)
    words = object_names.words(control, name)

    def carry_out() -> Iterator[str]:
        running = running_calls.describe_outliving(control, "network", name)
        gone = networks.delete(control, name, purge=purge, force=force)
        by_noun: dict[str, int] = {}
        for table, count in gone.items():  # a task of an App has rows in `task` and `socket`
            by_noun[words.of(table)] = max(count, by_noun.get(words.of(table), 0))
        counts = ", ".join(plural(count, noun) for noun, count in by_noun.items() if count)
        yield f"{words.network} {name} deleted: {counts or 'it was empty'}"
        yield from running
        if limited := accounts.accounts_limited_to(control, name):
            yield (
                f"valid again after `undo`, but not for a new {words.network} of this name: "
                f"{', '.join(limited)}"
            )

    warnings = list(_lasting_losses(control, name, purge=purge))
    return Deletion(f"{words.network} {name} with everything in it", carry_out, warnings=warnings)


def _environment(control: Control, name: str, *, purge: bool, force: bool) -> Deletion:
    copies = environment_removal.find_copies(control, name)

    def carry_out() -> Iterator[str]:
        yield from environment_removal.remove(control, copies, purge=purge)
        yield f"environment {name} deleted"

    warning = "this cannot be undone: calls, versions, secrets and webhooks are deleted too"
    return Deletion(
        f"environment {name} with {first_of(copies, 10)}", carry_out, warnings=[warning]
    )


def _lasting_losses(control: Control, network: str, *, purge: bool) -> Iterator[str]:
    """Yield what the deletion of a network removes beyond `undo`."""
    with suppress(Denied):
        if secrets := [secret.name for secret in control.store.secrets.list_secrets(network)]:
            yield f"`undo` does not restore the secrets of {network}: {first_of(secrets)}"
    if purge and control.store.traffic.calls.count(CallFilter(network=network)):
        yield f"`undo` does not restore the calls of {network}; {call_changes.KEYS_END}"


def _part(
    kind: str,
    find: Callable[[Control, str], Processor | Socket | Plug | Deployment],
    without: Callable[[str], network_edits.Edit],
    control: Control,
    name: str,
    *,
    purge: bool,
    force: bool,
) -> Deletion:
    """Prepare the deletion of a part of a network, which is an edit of its recipe."""
    part = find(control, name)
    plan = network_edits.edit(control, part.network, without(part.name))

    def carry_out() -> Iterator[str]:
        running = running_calls.describe_outliving(control, kind, name)
        network_edits.carry_out(control, plan, force=force or purge)
        yield f"{kind} {name} deleted"
        yield from running
        if purge:
            gone = queues.delete_all(control, plan.waiting)
            abandoned = affected.abandoned_queues(plan.changes, plan.recipe.spec)
            backlog.delete_used_values(control, abandoned)
            yield f"{plural(gone, 'queue')} deleted with their messages"

    return Deletion(f"{kind} {name}", carry_out, plan)


def _find_pinned(control: Control, name: str) -> Deployment:
    deployment = fleet.deployment(control, name)
    if not deployment.pinned:
        raise InvalidInput(
            f"deployment {name} is managed by the scheduler",
            remedy=f"change the concurrency instead: flowctl scale {deployment.processor}=N",
        )
    return deployment


def _agent(control: Control, name: str, *, purge: bool, force: bool) -> Deletion:
    fleet.agent(control, name)

    def carry_out() -> Iterator[str]:
        fleet.remove_agent(control, name, force=force)
        yield f"agent {name} deleted"
        yield from fleet.describe_listed_host(control, name)

    return Deletion(f"agent {name}", carry_out)


def _scheduler(control: Control, name: str, *, purge: bool, force: bool) -> Deletion:
    scheduler = fleet.scheduler(control, name)

    def carry_out() -> Iterator[str]:
        fleet.remove_scheduler(control, name)
        yield f"scheduler {scheduler.name} deleted"

    return Deletion(f"scheduler {scheduler.name}", carry_out)


def _call(control: Control, name: str, *, purge: bool, force: bool) -> Deletion:
    call = calls.find(control, name)

    def carry_out() -> Iterator[str]:
        call_filter = CallFilter(network=call.network, call_id=call.id)
        call_changes.delete(control, call_filter)
        yield f"call {call.id} deleted"

    return Deletion(f"call {call.id} of {call.socket}", carry_out, warnings=[call_changes.KEYS_END])


_PREPARE: dict[str, Callable[..., Deletion]] = {
    "network": _network,
    ENVIRONMENT: _environment,
    "processor": partial(_part, "processor", processors.find, network_edits.without_processor),
    "socket": partial(_part, "socket", sockets.find, network_edits.without_socket),
    "plug": partial(_part, "plug", plugs.find, network_edits.without_plug),
    "deployment": partial(_part, "deployment", _find_pinned, network_edits.without_deployment),
    "agent": _agent,
    "scheduler": _scheduler,
    "call": _call,
}
