"""`resident`: commands that `flowctl host` runs on a host; they print one line of JSON.

The calling flowctl may be of another version, so the names of the commands and their JSON keys must
stay.
"""

from pathlib import Path
from typing import Annotated

import typer

from flowctl.base.clock import SystemClock
from flowctl.cli.frame.effects import Changes, Prints, Scope
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, json_line
from flowctl.cli.frame.session import read_stdin, session_of
from flowctl.cli.frame.streams import write_stderr
from flowctl.features.backup.services.automatic import BackupJob
from flowctl.features.hosts.rules.automatic_backups import FOLDER
from flowctl.features.hosts.rules.host_install import HostConfig
from flowctl.features.hosts.services.host_logins import PasswordRequest
lazy from flowctl.features.backup.services import automatic
lazy from flowctl.features.hosts.rules import host_install
lazy from flowctl.features.hosts.services import app_check, host_daemons, host_trial
lazy from flowctl.features.hosts.services.backups import backup_timer

app = command_app(group=True, scope=Scope.CLUSTER)


@app.command("settle", Changes.SELECTED)
def activate(
    api: Annotated[bool, typer.Option("--api", help="Add the HTTP API.")] = False,
) -> None:
    """Start the daemons as configured in this installation."""
    emit(json_line(host_daemons.activate(SystemClock(), adds_api=api)))


@app.command("try", Changes.NOTHING)
def try_config() -> None:
    """Log in to the servers with the configuration that is on stdin."""
    emit(json_line(host_trial.try_config(host_install.request(read_stdin(), HostConfig))))


@app.command("check", Changes.NOTHING, Prints.TEXT)
def check() -> None:
    """Build the environments that the apps of this host need under this release."""
    has_passed, output = app_check.run()
    write_stderr(output)
    if not has_passed:
        raise typer.Exit(1)


@app.command("look", Changes.NOTHING)
def look() -> None:
    """Print the state of the agent."""
    emit(json_line(host_daemons.look()))


@app.command("daemons", Changes.NOTHING)
def daemons() -> None:
    """Print the configuration of this installation with its passwords, and the added daemons."""
    emit(json_line(host_daemons.installed_daemons()))


@app.command("passwd", Changes.SELECTED)
def passwd() -> None:
    """Carry out the step of a change of passwords that is on stdin."""
    request = host_install.request(read_stdin(), PasswordRequest)
    emit(json_line(host_daemons.change_passwords(request)))


@app.command("halt", Changes.SELECTED)
def halt() -> None:
    """End the daemons and their workers without waiting for calls."""
    host_daemons.halt(SystemClock())


@app.command("timer", Changes.SELECTED)
def timer() -> None:
    """Set up the automatic backups with the settings that are on stdin."""
    backup_timer.install(host_install.request(read_stdin(), BackupJob))


@app.command("backup", Changes.SELECTED)
def backup(ctx: typer.Context) -> None:
    """Make an automatic backup; its service runs this."""
    with session_of(ctx).control() as control:
        file = automatic.make(control, backup_timer.read_job(), Path(FOLDER))
    emit(json_line({"file": str(file)}))


@app.command("leave", Changes.SELECTED)
def leave(
    purge: Annotated[bool, typer.Option("--purge", help="Include logs and environments.")] = False,
) -> None:
    """Stop the daemons and their workers, and print the files to remove."""
    emit(json_line(host_daemons.leave(SystemClock(), purge=purge)))
