"""`explain`: reference of recipe keys, exit codes and object kinds."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Any

import typer

from flowctl.base import exit_codes
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, show_document, show_table
from flowctl.cli.frame.session import session_of
from flowctl.errors import NotFound
from flowctl.model.networks.naming import nearest
from flowctl.output.render.basics.kinds import KINDS
from flowctl.output.render.basics.table import values_table
from flowctl.recipe.syntax import editor_schema
from flowctl.recipe.syntax.schema import describe

app = command_app()


@app.command(
    "explain",
    Changes.NOTHING,
    Prints.LISTING,
    Scope.CLUSTER,
    epilog="flowctl explain processors.retry\nflowctl explain recipe -o json > recipe.schema.json",
)
def explain(
    ctx: typer.Context,
    path: Annotated[
        str,
        argument(
            Names.VALUE,
            "[PATH]",
            "Recipe key, such as processors.retry, or recipe, refinement, exits or kinds "
            "(default: the top-level keys).",
        ),
    ] = "",
) -> None:
    """Explain recipe keys, the exit codes (exits) or the object kinds (kinds).

    With -o json, `recipe` and `refinement` print JSON Schemas for editors: that of whole recipes,
    and that of files that refine them.
    """
    session = session_of(ctx)
    if path in _TABLES:
        keys, rows = _TABLES[path]
        show_table(values_table(path, keys, rows), session.flags)
        return
    schema = find(describe(), [] if path in _FILES else [part for part in path.split(".") if part])
    if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE, OutputFormat.NAME):
        emit("".join(f"{line}\n" for line in _lines(path or "recipe", schema)))
    else:
        show_document(_FILES[path]() if path in _FILES else schema, session.flags)


_FILES = {"recipe": editor_schema.of_recipes, "refinement": editor_schema.of_refinements}
"""The schemas of whole files, for editors."""

_KIND_MEANINGS = {
    "network": "an applied app or recipe: tasks under one name",
    "node": "host of an agent, with its CPU, memory and disk",
    "agent": "daemon that runs the workers of a host",
    "scheduler": "daemon that assigns processors to agents; one leads",
    "processor": "group of tasks that share code, workers and concurrency",
    "socket": "task with its queue and settings, such as tasks.price",
    "task": "function that workers run, with its arguments and code",
    "plug": "connection that sends results or errors to another socket",
    "queue": "messages that wait for a task, or dead letters",
    "wait": "calls of a task that are held, delayed or lack an argument, for one reason",
    "join": "values that wait for the other arguments of a function",
    "approval": "call that waits for the decision of a person",
    "deployment": "part of a processor's concurrency, assigned to an agent",
    "worker": "process that serves a deployment",
    "call": "one execution of a task, with its input and result",
    "run": "all calls that resulted from one send",
    "event": "change of an object, or step of a call",
    "schedule": "times at which a task is called",
    "change": "entry of the change history",
    "version": "an app or recipe as it was at one time",
    "rollout": "a canary beside the previous version, and its verdict",
    "alert": "alert rule whose condition is met",
    "channel": "e-mail address, chat or task that receives alerts",
}

_TABLES: dict[str, tuple[str, Sequence[Sequence[object]]]] = {
    "exits": ("code means", list(exit_codes.MEANINGS.items())),
    "kinds": (
        "kind also means",
        [(kind, also, _KIND_MEANINGS[kind]) for kind, also in KINDS.items()],
    ),
}
"""The columns and rows of the tables, by name."""


def find(schema: dict[str, Any], parts: list[str]) -> dict[str, Any]:
    """Return the part of a schema at a path of keys; the path omits the names of objects.

    Raises:
        NotFound: the key does not exist; the message suggests a similar one.
    """
    for part in parts:
        keys = _keys(schema)
        if part not in keys:
            raise NotFound("key", part, near=nearest(part, keys), remedy="flowctl explain")
        schema = keys[part]
    return schema


def _keys(schema: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the keys of a schema, including those in lists, alternatives and maps."""
    keys: dict[str, dict[str, Any]] = dict(schema.get("properties", {}))
    inner = [schema.get("additionalProperties"), schema.get("items")]
    inner += [*schema.get("oneOf", []), *schema.get("anyOf", [])]
    for nested in inner:
        if isinstance(nested, dict):
            keys = _keys(nested) | keys
    return keys


def _lines(path: str, schema: dict[str, Any]) -> Iterator[str]:
    """Yield the lines that explain a key and list the keys inside it."""
    yield path + (f"  ({_type(schema)})" if _type(schema) else "")
    if schema.get("description"):
        yield f"  {schema['description']}"
    keys = {
        key: key_schema
        for key, key_schema in _keys(schema).items()
        if not key_schema.get("deprecated")
    }
    width = max((len(key) for key in keys), default=0) + 2
    if keys:
        yield ""
    for key, key_schema in keys.items():
        default = f" [{key_schema['default']}]" if "default" in key_schema else ""
        yield f"  {key:<{width}}{key_schema.get('description', '')}{default}"


def _type(schema: dict[str, Any]) -> str:
    """Return the type or the choices of a schema as text."""
    if "enum" in schema:
        return " | ".join(str(choice) for choice in schema["enum"])
    kind = schema.get("type", "")
    return " or ".join(kind) if isinstance(kind, list) else str(kind)
