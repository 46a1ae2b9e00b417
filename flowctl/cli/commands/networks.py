"""`start`, `stop`, `pause`, `resume` and `restart` for whole networks."""

from collections.abc import Sequence
from functools import partial

import typer

from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.session import Session, session_of
from flowctl.output.render.basics.table import to_document
from flowctl.recipe.syntax.times import seconds
from flowctl.services.control import Control
from flowctl.services.networks.network_requests import Requested
lazy from flowctl.services import operations
lazy from flowctl.services.cluster import health, running_calls


def request_networks(
    ctx: typer.Context, names: Sequence[str], verb: str, *, wait: bool, timeout: str, force: bool
) -> None:
    """Apply an operation to the processors of some networks."""
    session = session_of(ctx)
    operation = operations.find(verb, "network")
    limit = seconds(timeout)
    with session.control(timeout=limit) as control:
        changed: list[str] = []
        since = health.before(control) if wait else health.NOTHING_BEFORE

        def request(name: str) -> None:
            run = partial(operation.run, control, name, "")
            requested: Requested = (
                running_calls.run_and_interrupt(control, "network", name, run) if force else run()
            )
            changed.append(name)
            document = {
                "processors": to_document(requested.processors),
                "unchanged": [processor.name for processor in requested.left],
            }
            show_done(session.flags, "network", name, requested.sentence(name, verb), document)
            if awaited := running_calls.describe_awaited(
                control, verb, "network", name, force=force
            ):
                print_message(session.flags, awaited)

        try:
            for_each(names, request)
        finally:
            # Also if some names have failed: the others were changed.
            if wait:
                for name in changed:
                    await_network(session, control, name, since, limit)


def await_network(
    session: Session, control: Control, name: str, since: health.Before, limit: float
) -> None:
    """Wait until a network is in its desired state, and report the progress."""
    outcome = health.await_network(
        control,
        name,
        since=since,
        timeout=limit,
        on_change=lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
    )
    print_message(session.flags, outcome)
