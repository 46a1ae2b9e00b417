"""`config`, `info` and `version`: settings, paths and version of this installation."""

import dataclasses
import os
from typing import Any

import typer

import flowctl
from flowctl.base.config.adaptor_urls import redact_url
from flowctl.base.config.settings import DEFAULTS, redact
from flowctl.base.text.environments import PRODUCTION
from flowctl.cli.frame.effects import Changes, Prints, Scope
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, is_for_programs, show_object, show_table
from flowctl.cli.frame.session import Session, session_of
from flowctl.output.render.basics.table import values_table

app = command_app(group=True)
info_app = command_app()
version_app = command_app()


@app.command("view", Changes.NOTHING, Prints.LISTING, epilog="flowctl config view")
def view(ctx: typer.Context) -> None:
    """Show all settings and paths with their values and sources."""
    session = session_of(ctx)
    rows = [
        (name, _value(session, name), session.settings.origin[name])
        for name in (*DEFAULTS, "context", "environment")
    ]
    for name, value in _paths(session.settings.paths).items():
        variables = filter(os.environ.get, (f"FLOWCTL_{name.upper()}", "FLOWCTL_HOME"))
        rows.append((f"paths.{name}", str(value), next(variables, "default")))
    show_table(values_table("settings", "setting value from", rows), session.flags)


@app.command("path", Changes.NOTHING, scope=Scope.CLUSTER, epilog="flowctl config path")
def path(ctx: typer.Context) -> None:
    """Print the path of the configuration file."""
    session = session_of(ctx)
    file = str(session.settings.paths.config)
    if is_for_programs(session.flags):
        show_object("config", {"path": file}, session.flags, [file])
    else:
        emit(f"{file}\n")


def _value(session: Session, name: str) -> str:
    """Return a setting as text, without passwords."""
    if name == "environment":
        return session.settings.environment_name or PRODUCTION
    value = getattr(session.settings, name)
    if isinstance(value, tuple):
        return " ".join(map(redact_url if name == "adaptors" else redact, value))
    return redact(str(value)) if name in ("state", "broker") else str(value)


@info_app.command("info", Changes.NOTHING, Prints.LISTING, epilog="flowctl info")
def info(ctx: typer.Context) -> None:
    """Show the paths and addresses in use."""
    session = session_of(ctx)
    settings = session.settings
    rows = [
        ("version", flowctl.__version__),
        ("state", redact(settings.state)),
        ("broker", redact(settings.broker)),
        ("agent", settings.agent),
        ("context", settings.context),
        ("network", settings.network or "-"),
        *((name, str(value)) for name, value in _paths(settings.paths).items()),
    ]
    show_table(values_table("info", "what value", rows), session.flags)


def _paths(paths: Any) -> dict[str, Any]:
    return {field.name: getattr(paths, field.name) for field in dataclasses.fields(paths)}


@version_app.command("version", Changes.NOTHING, scope=Scope.CLUSTER, epilog="flowctl version")
def version(ctx: typer.Context) -> None:
    """Print the version."""
    session = session_of(ctx)
    if is_for_programs(session.flags):
        show_object(
            "version", {"flowctl": flowctl.__version__}, session.flags, [flowctl.__version__]
        )
    else:
        emit(f"flowctl {flowctl.__version__}\n")
