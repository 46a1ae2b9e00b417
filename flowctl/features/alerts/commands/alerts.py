"""`alerts`: active alerts, the alert rules, and the channels."""

from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.text.formatting import plural
from flowctl.cli.frame import given_network
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, UnusedWith, argument
from flowctl.cli.frame.lazy import ListGroup, command_app
from flowctl.cli.frame.output import emit, print_message, show_done, show_table
from flowctl.cli.frame.output_filters import check_columns
from flowctl.cli.frame.parameters import Watch
from flowctl.cli.frame.secret_input import read_secret
from flowctl.cli.frame.session import read_text, session_of
from flowctl.cli.frame.watch import watch
from flowctl.features.alerts.text.alerts import channel_results
from flowctl.features.alerts.text.alerts import rules as rules_view
from flowctl.output.presenters import kinds
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.features.alerts.services import alerts as service
lazy from flowctl.features.alerts.services import stored_channels

app = command_app(cls=ListGroup, scope=Scope.CLUSTER)

_ChannelName = Annotated[str, argument(Names.VALUE, "NAME", "Name of the channel.")]


@app.command(
    "ls",
    Changes.NOTHING,
    Prints.LISTING,
    Scope.NETWORKS,
    epilog="flowctl alerts\nflowctl alerts ls --exit-code",
)
def ls(
    ctx: typer.Context,
    exit_code: Annotated[
        bool,
        typer.Option("--exit-code", help="Exit with code 8 if there are active alerts."),
        UnusedWith("--watch"),
    ] = False,
    follow: Watch = False,
) -> None:
    """List active alerts; `flowctl events alert -f` streams new ones."""
    session = session_of(ctx)
    with session.control() as control:
        # Alerts of hosts belong to no network, so a mistyped one would still give a listing.
        refuse_unknown(control)
        if follow:
            watch(control, lambda: kinds.page(control, "alert"), session.flags)
        table = kinds.page(control, "alert")
        show_table(table, session.flags)
    if exit_code and table.rows:
        raise typer.Exit(exit_codes.UNHEALTHY)


@app.command(
    "rules",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl alerts rules\nflowctl alerts rules --text",
)
def rules(
    ctx: typer.Context,
    text: Annotated[
        bool, typer.Option("--text", help="Print the custom rules as TOML, to edit and set again.")
    ] = False,
) -> None:
    """List the effective alert rules: the defaults, as changed by `flowctl alerts set`."""
    session = session_of(ctx)
    with session.control() as control:
        if text:
            emit(service.text(control))
        else:
            show_table(rules_view(service.rules(control), control.clock.now()), session.flags)


@app.command("set", Changes.SELECTED, epilog="flowctl alerts set rules.toml")
def set_(
    ctx: typer.Context,
    file: Annotated[
        str, argument(Names.PATH, "FILE|-", "TOML file with the rules; - reads stdin.")
    ],
) -> None:
    """Replace the custom alert rules; an empty file restores the defaults."""
    session = session_of(ctx)
    rules_text = read_text(file)
    source = "stdin" if file == "-" else file
    selected = session.flags.network
    with session.control() as control:
        if selected and service.changes_others(control, selected, rules_text, source):
            given_network.refuse_for_all(session, "alerts set")
        effective_rules = service.write(control, rules_text, source)
    enabled = [rule for rule in effective_rules if rule.enabled]
    summary = f"{plural(len(enabled), 'rule')} enabled"
    show_done(session.flags, "rules", "alerts", summary, {"rules": [rule.name for rule in enabled]})
    if not enabled:
        print_message(session.flags, "all alert rules are disabled")


@app.command("channels", Changes.NOTHING, Prints.LISTING, epilog="flowctl alerts channels")
def list_channels(ctx: typer.Context) -> None:
    """List the channels that are stored in the cluster, without their passwords."""
    session = session_of(ctx)
    with session.control() as control:
        show_table(kinds.page(control, "channel"), session.flags)


@app.command(
    "set-channel",
    Changes.SELECTED,
    epilog="flowctl alerts set-channel chat\nflowctl alerts set-channel mail < url.txt",
)
def set_channel(ctx: typer.Context, name: _ChannelName) -> None:
    """Add or change a channel for alerts; its URL is read from a prompt or from stdin.

    The URL is `smtp://USER:PASSWORD@HOST:587?to=ADDRESS`, `slack+https://HOST/PATH` or
    `socket:NETWORK/PROCESSOR.SOCKET`. It is stored encrypted, and all schedulers use it without a
    restart. The leader calls `watchdog+https://HOST/PATH`, the URL of an outside monitor, every
    minute while the cluster works.
    """
    session = session_of(ctx)
    stored_channels.check_name(name)
    url = read_secret(session, f"URL of {name}", f"flowctl alerts set-channel {name}")
    with session.control() as control:
        channel = stored_channels.set_channel(control, name, url)
    sentence = f"channel {name} set; test it with: flowctl alerts test {name}"
    show_done(session.flags, "channel", name, sentence, {"address": channel.address})


@app.command("rm-channel", Changes.SELECTED, epilog="flowctl alerts rm-channel chat")
def delete_channel(ctx: typer.Context, name: _ChannelName) -> None:
    """Delete a stored channel."""
    session = session_of(ctx)
    with session.control() as control:
        stored_channels.delete(control, name)
    show_done(session.flags, "channel", name, f"channel {name} deleted", {"done": "deleted"})


@app.command(
    "test", Changes.SELECTED, Prints.LISTING, epilog="flowctl alerts test\nflowctl alerts test chat"
)
def try_channels(
    ctx: typer.Context,
    channel: Annotated[
        str,
        argument(
            Names.VALUE, "[CHANNEL]", "Name of the channel to test, or a part of it. Default: all."
        ),
    ] = "",
) -> None:
    """Send a test message to the channels for alerts, and show why any of them fails.

    The leading scheduler sends it, as it sends alerts. Channels in its setting `adaptors` are
    tested too, and their addresses are their names. The exit code is 1 if all channels fail, and 3
    if some do.
    """
    session = session_of(ctx)
    with session.control() as control:
        check_columns(channel_results((), control.clock.now()), session.flags)
        print_message(session.flags, "waiting for the scheduler to send test messages")
        results = service.try_channels(control, channel)
        show_table(channel_results(results, control.clock.now()), session.flags)
    if failed := sum(bool(result.error) for result in results):
        raise typer.Exit(exit_codes.FAILED if failed == len(results) else exit_codes.PARTIAL)
