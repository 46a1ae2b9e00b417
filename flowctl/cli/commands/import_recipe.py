"""`import`: convert network descriptions of the predecessor of flowctl to recipes."""

from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.cli.frame.effects import Changes, Names, Scope, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, print_message, save, show_document, warn_ignored
from flowctl.cli.frame.session import read_stdin, session_of
from flowctl.errors import InvalidInput
lazy from flowctl.services.networks import recipe_reading

app = command_app()


@app.command(
    "import",
    Changes.NOTHING,
    scope=Scope.CLUSTER,
    epilog="flowctl import pyfi.yaml\nflowctl import pyfi.yaml --output recipe.yaml",
)
def import_(
    ctx: typer.Context,
    file: Annotated[str, argument(Names.PATH, "FILE|-", "Network description; - reads stdin.")],
    output: Annotated[
        str,
        typer.Option(
            "-o",
            "--output",
            "--out",
            metavar="FILE|FORMAT",
            help="Save the recipe to this file, or print it in this format (yaml, json).",
        ),
    ] = "",
) -> None:
    """Convert a network description for PYFI (pyfi.yaml) to a recipe.

    What has no equivalent is listed on stderr with its line. Nothing is changed in the cluster.
    """
    flags = session_of(ctx).flags
    is_file = bool(output) and output not in set(OutputFormat)
    converted = recipe_reading.convert(file, stdin=read_stdin() if file == "-" else b"")
    source = "stdin" if file == "-" else file

    if is_file:
        if file != "-" and Path(output).exists() and Path(output).samefile(file):
            raise InvalidInput(f"{output} is the description itself", remedy="name another file")
        save(output, converted.text.encode())
    elif output in (OutputFormat.JSON, OutputFormat.JSONL):
        show_document(
            recipe_reading.document(converted.text), replace(flags, output=OutputFormat(output))
        )
    else:
        is_other = output in (OutputFormat.NAME, OutputFormat.CSV, OutputFormat.WIDE)
        warn_ignored(flags, {f"-o {output}": is_other}, "on a recipe")
        emit(converted.text)

    for remark in converted.remarks:
        print_message(flags, f"{source}:{remark}")
    if is_file:
        print_message(flags, f"recipe saved; next: flowctl plan {output}")
