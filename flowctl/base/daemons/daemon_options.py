"""Parts of the command lines of `agentd` and `schedulerd`.

These are the address of health checks, timeouts from the environment, and help.
"""

import argparse
from collections.abc import Iterator, Mapping
from dataclasses import fields
from typing import NamedTuple, get_type_hints

from flowctl.errors import Misconfigured


class Variable(NamedTuple):
    """An environment variable that sets a duration."""

    name: str
    help: str
    default: float


def variables(group: type[object]) -> Iterator[Variable]:
    """Yield the variables of a dataclass whose fields are `Annotated[float, HELP]`, in seconds."""
    hints = get_type_hints(group, include_extras=True)
    for field in fields(group):  # type: ignore[arg-type]
        help_text = hints[field.name].__metadata__[0]
        default = getattr(group(), field.name)
        yield Variable(f"FLOWCTL_{field.name.upper()}", help_text, default)


def read_timeouts[T](group: type[T], environ: Mapping[str, str]) -> T:
    """Return such a dataclass with the values of the environment.

    Raises:
        Misconfigured: a value is not a positive number.
    """
    given = [name for name, _, _ in variables(group) if environ.get(name, "").strip()]
    return group(
        **{name.removeprefix("FLOWCTL_").lower(): _seconds(name, environ) for name in given}
    )


def add_health_options(parser: argparse.ArgumentParser, pages: str) -> None:
    """Add the options that make a daemon serve these pages over HTTP."""
    parser.add_argument(
        "--port", type=_port, default=0, help=f"serve {pages} on this port [default: off]"
    )
    parser.add_argument(
        "--host", default="127.0.0.1",
        help="address that --port listens on; 0.0.0.0: all of this host [default: 127.0.0.1]",
    )  # fmt: skip


def add_version_option(parser: argparse.ArgumentParser, version: str) -> None:
    """Add `--version`."""
    parser.add_argument(
        "--version",
        action="version",
        version=version,
        help="print the version and exit",
    )


def epilog(group: type[object], signals: Mapping[str, str], examples: str) -> str:
    """Return the end of a help text: environment variables, signals and examples."""
    timeouts = {
        name: f"{text} [default: {default:.10g}]" for name, text, default in variables(group)
    }
    return f"""\
environment variables, in seconds:
{_columns(timeouts)}

signals:
{_columns(signals)}

examples:
{examples}

URLs of the database and the broker, and other settings: flowctl config view"""


def _port(text: str) -> int:
    number = int(text)
    if not 0 <= number <= 65535:
        raise argparse.ArgumentTypeError("must be between 0 and 65535")
    return number


def _columns(texts: Mapping[str, str]) -> str:
    width = max(map(len, texts))
    return "\n".join(f"  {name:<{width}}  {text}" for name, text in texts.items())


def _seconds(variable: str, environ: Mapping[str, str]) -> float:
    text = environ[variable]
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not 0 < seconds < float("inf"):
        raise Misconfigured(
            f'environment {variable}: invalid number of seconds "{text}"', remedy="such as 30"
        )
    return seconds
