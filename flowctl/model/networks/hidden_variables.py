"""Variables whose value in `env` looks like a secret. Pure.

`apply` stores such a value as a secret (`services/sources/env_secrets.py`). Specs of earlier
releases, drafts and old versions still contain values, so whatever shows a spec hides them.
"""

import zlib
from typing import Any

from msgspec import structs

from flowctl.base.text.secret_variables import hidden, is_secret
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.secret import SecretReference

_LONGEST_NAME = 63


def secret_name(processor: str, variable: str) -> str:
    """Return the name of the secret that stores a variable.

    >>> secret_name("tasks", "API_TOKEN")
    'env-tasks-API_TOKEN'
    """
    name = f"env-{processor}-{variable}"
    if len(name) <= _LONGEST_NAME and variable.isascii() and variable.isidentifier():
        return name
    return f"env-{processor[:40]}-{zlib.crc32(name.encode()):08x}"


def plain_secrets(spec: ProcessorSpec) -> dict[str, str]:
    """Return the variables whose value is in the spec, and looks like a secret."""
    return {
        name: value
        for name, value in spec.env.items()
        if isinstance(value, str) and is_secret(name, value)
    }


def with_references(spec: ProcessorSpec) -> ProcessorSpec:
    """Return a processor that has the names of secrets in place of its `plain_secrets`."""
    named = {name: SecretReference(secret_name(spec.name, name)) for name in plain_secrets(spec)}
    return structs.replace(spec, env={**spec.env, **named}) if named else spec


def shown_network(spec: NetworkSpec) -> NetworkSpec:
    """Return a network with `***` for its secrets; a plan keeps the stored value of each."""
    processors = (structs.replace(one, env=shown_variables(one.env)) for one in spec.processors)
    return structs.replace(spec, processors=tuple(processors))


def shown_variables[T](variables: dict[str, T]) -> dict[str, T | str]:
    """Return variables with `***` for their secrets."""
    return {
        name: hidden(name, value) if isinstance(value, str) else value
        for name, value in variables.items()
    }


def shown_document(document: Any) -> Any:
    """Return JSON that contains specs with `***` for their secrets.

    >>> shown_document([{"env": {"API_TOKEN": "abcd", "ZONE": "north"}}])
    [{'env': {'API_TOKEN': '***', 'ZONE': 'north'}}]
    """
    if isinstance(document, list | tuple):
        return [shown_document(item) for item in document]
    if not isinstance(document, dict):
        return document
    shown = {key: shown_document(value) for key, value in document.items()}
    if isinstance(shown.get("env"), dict):
        shown["env"] = shown_variables(shown["env"])
    return shown
