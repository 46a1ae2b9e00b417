"""The environment variables of executors, with decrypted secrets."""

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import NamedTuple

import msgspec

from flowctl.base import decoding
from flowctl.base.text.secret_variables import secret_parts
from flowctl.errors import Refused
from flowctl.model.addresses import address_of
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.file_variables import ALL, variables_of
from flowctl.model.networks.hidden_variables import plain_secrets
from flowctl.model.networks.secret import SecretReference
from flowctl.services.secret_keys import PrivateKeys

_keys_in = cache(PrivateKeys)


class ExecutorVariables(NamedTuple):
    """The variables of an executor."""

    values: dict[str, str]
    secrets: tuple[str, ...]
    """The values that are secret."""


def executor_variables(assignment: Assignment, key_file: str) -> ExecutorVariables:
    """Return the variables that the recipe declares.

    Raises:
        Refused: a secret has no value, or its key is not in `key_file`.
        Misconfigured: `key_file` cannot be used.
    """
    _keys_in(Path(key_file))  # read now: the file may be missing when the first secret is used
    values = dict[str, str]()
    secrets = list[str]()
    for file in assignment.processor.spec.env_file:
        file_values = _file_values(assignment, file.secret, key_file)
        values |= file_values
        secrets += secret_parts(file_values)
    for variable, value in assignment.processor.spec.env.items():
        if not isinstance(value, SecretReference):
            values[variable] = value
            continue
        values[variable] = secret_value(assignment, value.secret, key_file)
        secrets += [values[variable], *secret_parts({variable: values[variable]})]
    secrets += secret_parts(plain_secrets(assignment.processor.spec))
    return ExecutorVariables(values, tuple(dict.fromkeys(secrets)))


def selected_variables(
    assignment: Assignment, key_file: str, is_selected: Callable[[str], bool]
) -> ExecutorVariables:
    """Return some of the variables of an executor; other secrets in `env` need no value.

    All values of an `env_file` count as secret.

    Raises:
        Refused, Misconfigured: as `executor_variables`.
    """
    spec = assignment.processor.spec
    values = dict[str, str]()
    for file in spec.env_file:
        values |= _file_values(assignment, file.secret, key_file)
    values = {name: value for name, value in values.items() if is_selected(name)}
    secrets = list(values.values())

    for name, value in spec.env.items():
        if not is_selected(name):
            continue
        if isinstance(value, str):
            values[name] = value
        else:
            values[name] = secret_value(assignment, value.secret, key_file)
            secrets.append(values[name])

    plain = {name: value for name, value in plain_secrets(spec).items() if is_selected(name)}
    return ExecutorVariables(values, (*secrets, *secret_parts(plain)))


def _file_values(assignment: Assignment, secret: str, key_file: str) -> dict[str, str]:
    """Return the variables of a file, with those that a rollback has brought back."""
    values = _stored_values(assignment, secret, key_file)
    fingerprint = next(one.fingerprint for one in assignment.secrets if one.name == secret)

    restored = dict[str, str]()
    for variable, (source, name) in variables_of(fingerprint).restored.items():
        former = _stored_values(assignment, source, key_file)
        restored = former | restored if name == ALL else restored | {variable: former[name]}
    return restored | values


def _stored_values(assignment: Assignment, secret: str, key_file: str) -> dict[str, str]:
    try:
        return decoding.decode(secret_value(assignment, secret, key_file).encode(), dict[str, str])
    except msgspec.MsgspecError:
        remedy = "apply the recipe again where its env_file is"
        raise Refused(f'secret "{secret}" is not a JSON object of texts', remedy=remedy) from None


def secret_value(assignment: Assignment, name: str, key_file: str) -> str:
    """Return the value of a secret of the processor.

    Raises:
        Refused: it has no value, or its key is not in `key_file`.
        Misconfigured: `key_file` cannot be used.
    """
    for secret in assignment.secrets:
        if secret.name == name:
            return _keys_in(Path(key_file)).decrypt(secret)
    remedy = f"flowctl secret set {address_of(assignment.processor.network, name)}"
    raise Refused(f'secret "{name}" has no value', remedy=remedy)
