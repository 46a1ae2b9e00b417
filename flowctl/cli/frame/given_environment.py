"""`--environment` and its variable: a command uses the copies, warns, or is refused.

This module only gives the words of a command line the names of the copies. What protects
production is the control of the session, which finds and changes nothing else.
"""

from collections.abc import Sequence

import typer
from msgspec.structs import replace

from flowctl.base.text.environments import PRODUCTION, in_environment
from flowctl.cli.frame import named_objects
from flowctl.cli.frame.effects import Changes, Effect, Scope
from flowctl.cli.frame.occurrences import Given
from flowctl.cli.frame.output import warn_ignored
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import has_network
lazy from flowctl.base.text import environments


def enter(ctx: typer.Context, command: str, effect: Effect, given: Sequence[Given]) -> None:
    """Prepare a command for the selected environment, if there is one.

    Raises:
        InvalidInput: its name is empty or invalid, or the command would change production.
    """
    session = session_of(ctx)
    for option in given:
        if option.is_among(["--environment"]):
            environments.parse(option.value.strip(), "--environment")

    if not (environment := session.own_settings.environment_name):
        is_production = session.flags.environment == PRODUCTION
        if is_production and effect.is_in_networks:
            has_all = any(option.is_among(["--all"]) for option in given)
            session.omits_copies = has_all or effect.scope is Scope.NETWORKS
        return

    if effect.is_in_networks:
        _rename_parameters(ctx, environment)
        _rename_networks(session, environment)
        return

    session.is_for_cluster = True
    if effect.scope is Scope.LOGIN and effect.changes is Changes.NEW:
        _limit_login(ctx, environment)
    elif effect.changes is Changes.NOTHING or effect.scope in (Scope.CONTEXT, Scope.ANYWHERE):
        warn_ignored(session.flags, {"--environment": session.flags.environment}, f"on `{command}`")
    else:
        raise InvalidInput(
            f"environment {environment} is selected, but `{command}` concerns the whole cluster: "
            "nothing was changed",
            remedy=f"add --environment {PRODUCTION}",
        )


def _limit_login(ctx: typer.Context, environment: str) -> None:
    """Limit a new token or account to the environment."""
    tasks = [name for text in ctx.params["socket"] or () for name in text.split(",")]
    if short := [name for name in tasks if not has_network(name)]:
        raise InvalidInput(f"the task {short[0]} needs its app here", remedy="write APP/TASK")
    ctx.params["socket"] = [environments.address_in(name, environment) for name in tasks]
    _rename_networks(session_of(ctx), environment, default="" if tasks else "*")


def _rename_networks(session: Session, environment: str, default: str = "") -> None:
    names = (session.flags.network or default).split(",")
    renamed = ",".join(in_environment(name, environment) for name in names)
    session.flags = replace(session.flags, network=renamed)


def _rename_parameters(ctx: typer.Context, environment: str) -> None:
    for parameter, _, named in named_objects.of_parameters(ctx):
        words = [
            prefix + environments.name_in(name, environment, is_network=kind == "network")
            for prefix, kind, name in named
        ]
        value = ctx.params[parameter]
        is_list = isinstance(value, list | tuple)
        ctx.params[parameter] = type(value)(words if is_list else words[0])
