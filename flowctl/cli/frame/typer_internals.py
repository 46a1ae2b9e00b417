"""The only module that uses private parts of typer, each where typer has no public way.

`tests/unit/cli/test_cli_typer_internals.py` fails if a release of typer changes them.
"""

from __future__ import annotations

from typing import Any

import typer
from typer._click.exceptions import UsageError
from typer.core import TyperArgument, TyperOption


def failed_command(error: typer.TyperException) -> str:
    """Return the command that a usage error is about, such as `flowctl queue ls`; empty if unknown."""
    return error.ctx.command_path if isinstance(error, UsageError) and error.ctx else ""


def completion_script(program: str, variable: str, shell: str) -> str:
    """Return the completion script of a shell; `--show-completion` has only that of the running one."""
    from typer._completion_shared import get_completion_script

    return get_completion_script(prog_name=program, complete_var=variable, shell=shell)


def type_label(option: Any, ctx: typer.Context) -> str:
    """Return the type of an option as help shows it, such as `<int>`."""
    describe = getattr(option, "display_type", None) or option.make_metavar  # renamed in 0.29
    return str(describe(ctx))


def _skip_needless_conversion(kind: Any) -> None:
    """Skip the conversion of values that already have the right type.

    Typer 0.29 and newer import pydantic for it, which takes half of the time of a short command.
    """
    convert = kind.process_value

    def process_value(self: Any, ctx: typer.Context, value: Any) -> Any:
        expected = self.type_descriptor.annotation
        if value is None and not self.required:
            value = () if self.multiple or self.nargs == -1 else None
        elif expected == list[str] and value:
            value = list(value)
        elif type(value) is not expected:
            return convert(self, ctx, value)
        return self.callback(ctx, self, value) if self.callback else value

    kind.process_value = process_value


if hasattr(TyperOption, "get_runtime_param"):
    _skip_needless_conversion(TyperOption)
    _skip_needless_conversion(TyperArgument)
