"""Shell completion of kinds and object names.

If names cannot be read in time, there are no completions; errors must not reach the shell.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

import typer

from flowctl.errors import FlowError
from flowctl.model.addresses import has_socket
from flowctl.output.render.basics.kinds import KINDS, is_kind, kind_of, plural_of
lazy from flowctl.base.config.settings import load
lazy from flowctl.output.presenters import kinds
lazy from flowctl.services.access import accounts, contexts
lazy from flowctl.services.control import open_control

if TYPE_CHECKING:
    from flowctl.services.control import Control


def complete_address(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete a kind, then object names; after `KIND/`, complete addresses."""
    words = [
        word for value in ctx.params.values() if isinstance(value, list | tuple) for word in value
    ]
    head, slash, rest = incomplete.partition("/")
    if slash and is_kind(head):
        return [f"{head}/{name}" for name in _names(ctx, kind_of(head)) if name.startswith(rest)]
    if words and is_kind(words[0]):
        return [name for name in _names(ctx, kind_of(words[0])) if name.startswith(incomplete)]
    kinds = [word for kind in KINDS for word in (kind, plural_of(kind))]
    return [word for word in kinds if word.startswith(incomplete)]


def _completer(kind: str) -> Callable[[typer.Context, str], list[str]]:
    def complete(ctx: typer.Context, incomplete: str) -> list[str]:
        return [name for name in _names(ctx, kind) if name.startswith(incomplete)]

    return complete


complete_processor = _completer("processor")
complete_socket = _completer("socket")
complete_network = _completer("network")
complete_agent = _completer("agent")
complete_worker = _completer("worker")
complete_queue = _completer("queue")
complete_call = _completer("call")
complete_approval = _completer("approval")
complete_version = _completer("version")


def complete_task_or_processor(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete the name of a processor or a task, or after its dot that of a socket."""
    sockets = complete_socket(ctx, incomplete)
    if has_socket(incomplete):
        return sockets
    short_names = [name for name in sockets if not has_socket(name)]
    return list(dict.fromkeys([*complete_processor(ctx, incomplete), *short_names]))


def complete_context(incomplete: str) -> list[str]:
    """Complete the name of a context."""
    try:
        return [name for name in contexts.names(load()) if name.startswith(incomplete)]
    except FlowError:
        return []


def complete_account(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete the name of an account."""
    account_names = read_names(
        ctx, lambda control: [account.name for account in accounts.list_accounts(control)]
    )
    return [name for name in account_names if name.startswith(incomplete)]


def _names(ctx: typer.Context, kind: str) -> list[str]:
    return read_names(ctx, lambda control: kinds.names(control, kind))


def read_names(ctx: typer.Context, names: Callable[[Control], list[str]]) -> list[str]:
    """Return the names that a function reads from the cluster; none if that fails."""
    try:
        with open_control(load(overrides=_selection(ctx)), connect_timeout=1.0) as control:
            return names(control.in_environment())
    except FlowError:
        return []


def _selection(ctx: typer.Context) -> dict[str, str]:
    """Return the context, network and environment given on the command line."""
    options = ctx.find_root().params
    return {name: options.get(name) or "" for name in ("context", "network", "environment")}
