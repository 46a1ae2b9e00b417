"""The formats of single values in recipes: names, numbers, durations, addresses and others.

Each is a `Plain` with a description, a conversion and a JSON Schema. A conversion that raises
`ValueError` without a message is reported as "expected DESCRIPTION, found ...".

The model names formats as text, in lower case: `RecipeKey(..., "named")` means `NAMED`.
`struct_keys` looks them up, so a constant without a visible use may still be needed.
"""

import keyword
import re
import shlex
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from typing import Any

from flowctl.errors import InvalidInput
from flowctl.model.addresses import has_network, split_name
from flowctl.model.calls.canvas import Node
from flowctl.portable.celery import command_lines
from flowctl.portable.tasks import tags
from flowctl.recipe.syntax import safe_arguments
from flowctl.recipe.syntax.document import Scalar
from flowctl.recipe.syntax.kinds import Anything, Forms, ListOf, Plain
from flowctl.recipe.syntax.units import (
    duration_text,
    number_text,
    parse_duration,
    parse_rate,
    parse_share,
    parse_size,
    size_text,
)
lazy from flowctl.model.calls import field_paths
lazy from flowctl.recipe.syntax import expression

NAME = r"[A-Za-z][A-Za-z0-9_-]{0,62}"
_HOST = r"[A-Za-z0-9][A-Za-z0-9._-]{0,252}"
_USER = r"[A-Za-z0-9_][A-Za-z0-9._-]{0,31}"
_ADDRESS = rf"{NAME}\.{NAME}"
_VARIABLE = r"[A-Za-z_][A-Za-z0-9_]{0,254}"
_ARROW = re.compile(r"(?P<source>.+?)\s*(?P<arrow>->|!>)\s*(?P<target>.+)")
_LARGEST = 2**31 - 1
_LONGEST_DESCRIPTION = 4000


def _text(word: Scalar) -> str:
    """Return the text as written: `ref: 1.10` is a text, not a number."""
    if word.value is None:
        raise ValueError
    if any(letter == "\0" or "\ud800" <= letter <= "\udfff" for letter in word.text):
        raise ValueError("text must not contain NUL or incomplete characters")
    return word.text


def _description(word: Scalar) -> str:
    if len(text := _text(word)) > _LONGEST_DESCRIPTION:
        raise ValueError(f"{len(text):,} characters are too long")
    return text


def _some_text(word: Scalar) -> str:
    if not (text := _text(word)).strip():
        raise ValueError
    return text


def _pattern_converter(pattern: str, why: str = "") -> Callable[[Scalar], str]:
    compiled = re.compile(pattern, re.ASCII)

    def convert(word: Scalar) -> str:
        if not compiled.fullmatch(text := _text(word)):
            raise ValueError(why)
        return text

    return convert


def _text_converter(problem: Callable[[str], str]) -> Callable[[Scalar], str]:
    def convert(word: Scalar) -> str:
        text = _some_text(word)
        if sentence := problem(text):
            raise ValueError(sentence)
        return text

    return convert


def _name(pattern: str, expects: str) -> Plain:
    return Plain(
        expects, _pattern_converter(pattern), {"type": "string", "pattern": f"^{pattern}$"}
    )


def _whole(word: Scalar) -> int:
    if not isinstance(word.value, int) or isinstance(word.value, bool):
        raise ValueError
    return word.value


def whole(least: int, most: int = _LARGEST) -> Plain:
    """Return the format of a whole number within bounds."""

    def convert(word: Scalar) -> int:
        if not least <= (number := _whole(word)) <= most:
            raise ValueError
        return number

    expects = f"a whole number, {least} or more" if most == _LARGEST else f"{least} to {most}"
    return Plain(expects, convert, {"type": "integer", "minimum": least, "maximum": most})


AUTO = -1
"""The concurrency `auto`: one call per core of the machine where the recipe is applied."""


def choice(*words: str) -> Plain:
    """Return the format of a choice."""

    def convert(word: Scalar) -> str:
        if word.text.lower() not in words:
            raise ValueError
        return word.text.lower()

    schema = {"type": "string", "enum": list(words)}
    return Plain("one of " + ", ".join(words), convert, schema, write=str)


def _flag(word: str) -> Plain:
    """Return the format of a key that is true if it has its only value."""
    only = choice(word)
    return replace(only, convert=lambda scalar: bool(only.convert(scalar)), write=lambda _: word)


def _concurrency(word: Scalar) -> int:
    return AUTO if word.text == "auto" else int(_COUNT.convert(word))


def _boolean(word: Scalar) -> bool:
    if not isinstance(word.value, bool):
        raise ValueError
    return word.value


def _number(word: Scalar) -> float:
    if isinstance(word.value, bool) or not isinstance(word.value, int | float) or word.value <= 0:
        raise ValueError
    if word.value > 1e12:
        raise ValueError("at most 1e12")
    return float(word.value)


def _shortest(number: float) -> float:
    """Return a whole number as an int, so that it is written without a fraction."""
    return int(number) if number_text(number).isdigit() else number


def _from_text(parse: Callable[[str], Any]) -> Callable[[Scalar], Any]:
    def convert(word: Scalar) -> Any:
        return parse(_text(word))

    return convert


def _rate(word: Scalar) -> dict[str, float]:
    calls, per = parse_rate(_text(word))
    return {"calls": calls, "per": per}


def _positive_duration(word: Scalar) -> float:
    if (seconds := parse_duration(_text(word))) <= 0:
        raise ValueError
    return seconds


def _module(word: Scalar) -> str:
    module, colon, cls = _text(word).partition(":")
    if not all(map(is_identifier, module.split("."))) or (colon and not is_identifier(cls)):
        raise ValueError
    return word.text


def is_identifier(text: str) -> bool:
    """Return whether a text is a valid name in Python."""
    return text.isidentifier() and not keyword.iskeyword(text)


def _identifier(word: Scalar) -> str:
    if not is_identifier(text := _text(word)):
        raise ValueError
    return text


def is_function(text: str) -> bool:
    """Return whether a text names a function: `total`, or `shop.prices:total`."""
    module, colon, name = text.rpartition(":")
    return is_identifier(name) and (not colon or all(map(is_identifier, module.split("."))))


def _dotted_name(word: Scalar) -> str:
    if not all(map(is_identifier, (text := _text(word)).split("."))):
        raise ValueError
    return text


def _command(word: Scalar) -> tuple[str, ...]:
    try:
        parts = tuple(shlex.split(_some_text(word)))
    except ValueError as error:
        raise ValueError(f"cannot be split into words: {error}".replace("No ", "no ")) from error
    if not parts or not parts[0]:
        raise ValueError
    return parts


def _command_line(word: Scalar) -> str:
    _command(word)
    return word.text


def _container(word: Scalar) -> dict[str, str]:
    return {"image": IMAGE.convert(word)}


def _folder(word: Scalar) -> str:
    if (text := _some_text(word)).startswith("~"):
        raise ValueError('"~" is not expanded; write the whole path, or one relative to the recipe')
    return text


def _dependencies(word: Scalar) -> str:
    if isinstance(word.value, bool):
        return "auto" if word.value else ""
    return "" if word.text == "none" else str(INNER_PATH.convert(word))


def _moment(word: Scalar) -> str:
    try:
        moment = datetime.fromisoformat(text := _text(word))
    except ValueError as error:
        raise ValueError("") from error
    if moment.tzinfo is None:
        raise ValueError("the time has no UTC offset; end it with Z or +02:00")
    return text


def _address(word: Scalar) -> str:
    return address(_text(word))


def address(text: str) -> str:
    """Return `processor.socket` as written.

    Raises:
        ValueError: the text is no address; the message has the correction.
    """
    if re.fullmatch(_ADDRESS, text):
        return text
    if re.fullmatch(rf"{_ADDRESS}\.\w+", text):
        raise ValueError(
            f'"{text}" names an argument; write the plug as a mapping with an `argument` key'
        )
    if re.fullmatch(NAME, text):
        raise ValueError(f'"{text}" names a processor; a plug needs processor.socket')
    raise ValueError


def _end(text: str) -> str:
    """Return an end of a plug as written, which may be in another network."""
    network, socket = split_name(text)
    if has_network(text) and not re.fullmatch(NAME, network):
        raise ValueError(f'"{network}" cannot be the name of a network')
    address(socket)
    return text


def _plug(word: Scalar) -> dict[str, str]:
    if not (match := _ARROW.fullmatch(_text(word))):
        raise ValueError
    kind = "error" if match["arrow"] == "!>" else "result"
    source, colon, route = match["source"].partition(":")
    if colon and not re.fullmatch(NAME, route):
        raise ValueError(f'"{route}" cannot be the name of a route')
    ends = {"from": _end(source), "to": _end(match["target"])}
    return {**ends, "on": kind, **({"route": route} if route else {})}


def _task_of_socket(word: Scalar) -> dict[str, str]:
    return {"task": _some_text(word)}


def _step(word: Scalar) -> Node:
    try:
        return expression.read(_some_text(word))
    except InvalidInput as error:
        raise ValueError(error.message) from error


def _attempts(word: Scalar) -> dict[str, int]:
    return {"max": RETRIES.convert(word)}


def _mode(word: Scalar) -> dict[str, str]:
    return {"mode": JOIN_MODE.convert(word)}


def _webhook(word: Scalar) -> dict[str, str]:
    return {} if word.value is True else {"signature": _SIGNED.convert(word)}


def _field(word: Scalar) -> str:
    field_paths.parse(text := _text(word))
    return text


def _run_or_field(word: Scalar) -> str:
    return "run" if word.text.lower() == "run" else _field(word)


def _web(word: Scalar) -> str:
    if not re.fullmatch(r"https?://[^\s/]\S*", text := _text(word)):
        raise ValueError
    return text


_NUMERIC = {"type": ["string", "number"]}
_COUNT = whole(0)

TEXT = Plain("a text", _text, {"type": ["string", "number", "boolean"]})
DESCRIPTION = Plain(
    f"a text of at most {_LONGEST_DESCRIPTION:,} characters",
    _description,
    {"type": "string", "maxLength": _LONGEST_DESCRIPTION},
)
SOME_TEXT = Plain("a text that is not empty", _some_text, {"type": "string", "minLength": 1})
BOOLEAN = Plain("true or false", _boolean, {"type": "boolean"})
NAMED = _name(NAME, "a name: a letter, then letters, digits, - and _, at most 63 in all")
_EXTENSION = _name(r"[A-Za-z][A-Za-z0-9_.-]{0,62}", "the name of a strategy or policy")
EXTENSION = replace(_EXTENSION, convert=lambda word: _EXTENSION.convert(word).lower())
PLUG_NAME = _name(
    rf"(?:{NAME}|(?:{NAME}\.)?{_ADDRESS}-[A-Za-z0-9_.-]+)",
    f"{NAMED.expects}; or as derived from ends",
)
HOST = _name(_HOST, "the name of a host or agent")
VARIABLE = _name(_VARIABLE, "the name of a variable: letters, digits and _")
ADDRESS = Plain("processor.socket", _address, {"type": "string", "pattern": f"^{_ADDRESS}$"})
END = Plain(
    "processor.socket, or network/processor.socket",
    _from_text(_end),
    {"type": "string", "pattern": f"^(?:{NAME}/)?{_ADDRESS}$"},
)
MODULE = Plain("a module such as shop.parse or shop.parse:Parser", _module)
TASK = Plain("the name of a function", _identifier)
FUNCTION = Plain("the name of a function", _some_text)  # `check` knows which names a source has
APPLICATION = _name(r"\w+(?:\.\w+)*(?::\w+(?:\.\w+)*)?", "a name such as proj or proj.celery:app")
CELERY = Plain(
    "a name such as proj.celery:app, or the command line of a worker",
    _text_converter(command_lines.problem_of),
)
ARGUMENT = Plain("the name of an argument", _identifier)
FIELD = Plain("a path into the input such as account or order.id", _field)
TAG = _name(tags.NAME, f"the name of a tag: {tags.NAME_RULE}")
EXCEPTION = Plain("the name of an exception", _dotted_name)
DURATION = Plain(
    "a duration such as 30s or 1h30m", _from_text(parse_duration), _NUMERIC, duration_text
)
SPAN = Plain("a duration above zero such as 30s", _positive_duration, _NUMERIC, duration_text)
SIZE = Plain("a size such as 512M", _from_text(parse_size), _NUMERIC, size_text)
CALLS = Plain("a number above zero", _number, {"type": "number", "exclusiveMinimum": 0}, _shortest)
RATE = Plain("a rate such as 100/s, 60/m or 1000/h", _rate)
SHARE = Plain(
    "a percentage from 0.1% to 99%, or 0 for no canary",
    _from_text(parse_share),
    {"oneOf": [{"type": "string"}, {"const": 0}]},
    "{:g}%".format,
)
CANARY = Plain(SHARE.expects, lambda word: {"share": SHARE.convert(word)}, SHARE.json)
CONCURRENCY = Plain(
    f"{_COUNT.expects}, or auto", _concurrency, {"oneOf": [_COUNT.json, {"const": "auto"}]}
)
JSON = Anything()
RETRIES = whole(0, 1000)
RETRY = Plain("a number of retries", _attempts, RETRIES.json)
PRIORITY = choice("high", "normal", "low")
JOIN_MODE = choice("zip", "latest", "fork_or_zip")
RUN_OR_FIELD = Plain("run, or a path into the values such as order_id", _run_or_field)
DELAY = Plain(DURATION.expects, lambda word: {"duration": DURATION.convert(word)}, _NUMERIC)
ALL_PLUGS = _flag("all")
JOIN = Plain(JOIN_MODE.expects, _mode, JOIN_MODE.json)
MOMENT = Plain("a moment such as 2027-01-31T06:00:00Z", _moment)
_SIGNED = choice("github", "stripe", "slack", "standard")
WEBHOOK = Plain(f"true, or {_SIGNED.expects}", _webhook, {"oneOf": [{"const": True}, _SIGNED.json]})
WEB = Plain("an address that begins with https:// or http://", _web)
URL = Plain("a git address", _text_converter(safe_arguments.git_url_problem))
REF = Plain("a branch, tag or commit", _text_converter(safe_arguments.git_ref_problem))
COMMIT = _name(r"[0-9a-f]{40}", "the ID of a commit: 40 hexadecimal digits")
SNAPSHOT = _name(r"[0-9a-f]{64}", "the ID of a snapshot: 64 hexadecimal digits")
_CLAUSE = r"(?:[<>=!~]=|[<>]) ?3(?:\.\d{1,3}){1,2}"
PYTHON = _name(
    rf"(?:3(?:\.\d{{1,3}}){{1,2}}|{_CLAUSE}(?:, ?{_CLAUSE})*|/[^\x00-\x1f\x7f]+)",
    "a version such as 3.12, a range such as >=3.11,<3.14, or an absolute path",
)
PACKAGE_PART = _name(r"[A-Za-z0-9][A-Za-z0-9._-]*", "the name of an extra or a group")
DEPENDENCIES = Plain(
    "auto, none, or a file of the code", _dependencies, {"type": ["string", "boolean"]}
)
FILE = Plain("a file", _folder)
ENV_FILE = Plain(FILE.expects, lambda word: {"path": _folder(word)})
ENV_FILES = Plain(FILE.expects, lambda word: (ENV_FILE.convert(word),))
REQUIREMENT = Plain(
    "a requirement such as httpx>=0.27", _text_converter(safe_arguments.requirement_problem)
)
INNER_PATH = Plain(
    "a folder inside the checkout", _text_converter(safe_arguments.inner_path_problem)
)
FOLDER = Plain("a folder", _folder)
COMMAND = Plain("a command line", _command)
COMMAND_LINE = Plain("a command line", _command_line)
IMAGE = Plain("an image such as python:3.15-slim", _text_converter(safe_arguments.image_problem))
CONTAINER = Plain(IMAGE.expects, _container)
VOLUME = Plain(
    "a volume such as /srv/data:/data:ro", _text_converter(safe_arguments.volume_problem)
)
ENGINE_NETWORK = _name(r"[A-Za-z0-9][^\s]*", "host, none, or the name of a network")
ENGINE_USER = _name(rf"{_USER}(?::{_USER})?", "a user, or USER:GROUP")
SOCKET = Plain("the name of a function", _task_of_socket)
STEP = Plain("a socket such as a.x, or a canvas such as a.x | [b.y, c.z(limit=3)]", _step)
TASKS = Forms(Plain("the name of a task", lambda word: (_some_text(word),)), ListOf(SOME_TEXT))
STEPS = Forms(STEP, ListOf(STEP))
ERRORS = choice("stop", "keep")
PLUG = Plain('"a.b -> c.d" or "a.b !> c.d"', _plug)
VERSION = Plain("1, the only version there is", whole(1, 1).convert, {"const": 1})
