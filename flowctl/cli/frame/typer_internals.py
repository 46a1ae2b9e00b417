"""The only module that uses private parts of typer, each where typer has no public way.

`tests/unit/cli/test_cli_typer_internals.py` fails if a release of typer changes them.
Importing this module also patches classes of typer.
"""

from typing import Any

import typer
from typer.core import TyperArgument, TyperOption
lazy from typer._completion_shared import get_completion_script


def error_message(error: Any) -> str:
    """Return the message of a usage error."""
    return str(error.format_message())


def failed_command(error: Exception) -> str:
    """Return the command of a usage error, such as `flowctl queue ls`; empty if unknown."""
    ctx = getattr(error, "ctx", None)
    return ctx.command_path if ctx else ""


def completion_script(program: str, variable: str, shell: str) -> str:
    """Return the completion script of any shell; `--show-completion` knows only the running one."""
    return get_completion_script(prog_name=program, complete_var=variable, shell=shell)


def type_label(option: Any, ctx: typer.Context) -> str:
    """Return the type of an option as help shows it, such as `<int>`."""
    return str(option.display_type(ctx))


def hide_type(argument: Any) -> None:
    """Show only the name of an argument in help, without a type such as `<list[str]>`."""
    argument.display_type_rich = lambda **_: None


def _skip_needless_conversion(kind: Any) -> None:
    """Skip the conversion of values that already have the right type.

    Typer imports pydantic for it, which takes half of the time of a short command.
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


_skip_needless_conversion(TyperOption)
_skip_needless_conversion(TyperArgument)
