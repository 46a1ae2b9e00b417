"""The only module that uses private parts of typer, each where typer has no public way.

`tests/unit/cli/test_cli_typer_internals.py` fails if a release of typer changes them.
Importing this module also patches classes of typer, depending on its release.
"""

from typing import Any

import typer
from typer.core import TyperArgument, TyperCommand, TyperOption

# Typer uses click up to 0.25 and a private copy since, and exports only this one of its errors in
# all releases.
_ERRORS: dict[str, Any] = {kind.__name__: kind for kind in typer.BadParameter.__mro__}
CommandLineError: type[Exception] = _ERRORS.get("TyperException") or _ERRORS["ClickException"]
"""The base class of errors in a command line."""
_LABELS = {"TEXT": "<str>", "INTEGER": "<int>", "INTEGER RANGE": "<int range>"}
"""The types of options by their labels before typer 0.27."""


def error_message(error: Any) -> str:
    """Return the message of a `CommandLineError`."""
    return str(error.format_message())


def failed_command(error: Exception) -> str:
    """Return the command of a usage error, such as `flowctl queue ls`; empty if unknown."""
    ctx = getattr(error, "ctx", None)
    return ctx.command_path if ctx else ""


def completion_script(program: str, variable: str, shell: str) -> str:
    """Return the completion script of any shell; `--show-completion` knows only the running one."""
    from typer._completion_shared import get_completion_script

    return get_completion_script(prog_name=program, complete_var=variable, shell=shell)


def type_label(option: Any, ctx: typer.Context) -> str:
    """Return the type of an option as help shows it, such as `<int>`."""
    describe = getattr(option, "display_type", None) or option.make_metavar  # renamed in 0.29
    label = str(describe(ctx))
    return _LABELS.get(label, label)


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


def _correct_help(kind: Any) -> None:
    r"""Correct the help of releases that use click.

    They lose that of arguments with click 8.5, and some write `\[default: 1]` whenever Rich is
    installed.
    """
    create = kind.__init__
    describe = kind.get_help_record

    def create_with_help(self: Any, **attributes: Any) -> None:
        create(self, **attributes)
        self.help = self.help or attributes.get("help")

    def get_help_record(self: Any, ctx: typer.Context) -> tuple[str, str] | None:
        record = describe(self, ctx)
        return record and (record[0], record[1].replace("\\[", "["))

    kind.__init__ = create_with_help
    kind.get_help_record = get_help_record


if typer.BadParameter.__module__ == "click.exceptions":
    _correct_help(TyperOption)
    _correct_help(TyperArgument)
    # Click 8.5 would list the arguments a second time.
    TyperCommand.format_arguments = lambda *_: None  # type: ignore[attr-defined]
