"""`init`: write a first project, or add tasks to an existing one."""

import os
import shlex
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated

import typer

from flowctl.base.system import platforms
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, print_message
from flowctl.cli.frame.session import session_of
lazy from flowctl.services.local import projects

app = command_app()


@app.command(
    "init", Changes.NEW, Prints.TEXT, Scope.ANYWHERE, epilog="flowctl init shop\nflowctl init"
)
def init(
    ctx: typer.Context,
    directory: Annotated[
        str, argument(Names.PATH, "[DIRECTORY]", "Root of the project (default: this one).")
    ] = ".",
) -> None:
    """Write a small project with tasks and a test, or add them to an existing project.

    No existing file is changed.
    """
    flags = session_of(ctx).flags
    root = Path(directory).resolve()
    project = projects.init(root)

    emit("".join(f"created {os.path.relpath(file)}\n" for file in project.files))
    if not project.files:
        print_message(flags, f"nothing to add: the project has {project.app.place}")

    source = " -o pythonpath=src" if project.app.folder == root / "src" else ""
    steps: dict[str, str] = {}
    if root != Path.cwd():
        steps[f"cd {shlex.quote(directory)}"] = ""
    if project.install:
        steps[project.install] = "list it among the dependencies of the project"
    if not find_spec("pytest"):
        steps["pip install pytest"] = ""
    steps[f"python -m pytest{source}"] = "run the tests"
    if platforms.HAS_DAEMONS:
        steps["flowctl dev"] = "run the tasks, and apply each saved change"

    width = max(map(len, steps))
    lines = [f"  {step:<{width}}  # {why}" if why else f"  {step}" for step, why in steps.items()]
    print_message(flags, "\n".join(["next:", *lines]))
