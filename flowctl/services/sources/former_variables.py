"""Keeps the variables that a release removes from an `env_file`, and brings them back.

A rollback gives the old code today's value of each variable that still exists, also if a secret has
got another name, or has moved into `env`. Other variables get their last value. If that may be a
secret that was rotated, the rollback is refused. No value is decrypted: see
`model/networks/file_variables.py`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import islice, product

from msgspec.structs import replace

from flowctl.base.text import secret_variables
from flowctl.errors import Refused
from flowctl.model.addresses import address_of
from flowctl.model.networks.file_variables import (
    ALL,
    Variables,
    former_name,
    last_version_of,
    variables_of,
    with_variables,
)
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.hidden_variables import plain_secrets, secret_name
from flowctl.model.networks.secret import Secret, SecretReference
from flowctl.services.control import Control

_GUESSES = 16
"""The number of renamings that are tried; each needs a slow hash."""

Restored = dict[str, dict[str, tuple[str, str]]]
"""The `Variables.restored` that a rollback adds, by the secret of each file."""


# A release


def replace_values(
    control: Control,
    old: Secret | None,
    values: Mapping[str, str],
    version: int,
    were_stored: Callable[[Mapping[str, str]], bool],
) -> Variables:
    """Keep the `old` values of a file if new ones lack a variable; return the new variables.

    Call it in the transaction that makes the `version` with these values.
    """
    before = variables_of(old.fingerprint) if old else Variables()
    first = version if before.is_known else 0
    after = Variables(
        since={name: before.since.get(name, first) for name in values},
        secrets=tuple(name for name in values if secret_variables.is_secret(name, values[name])),
    )

    if old and (not before.is_known or {*before.since, *before.restored} - values.keys()):
        before = replace(before, renamed=_renamings(before, after, values, were_stored))
        former = replace(
            old,
            name=former_name(old.name, version - 1),
            fingerprint=with_variables("", before),
            updated_by=control.who or old.updated_by,
        )
        oldest = min(
            (one.version for one in control.store.journal.releases(old.network) if one.version),
            default=0,
        )
        control.store.secrets.keep_former(former, oldest)
    return after


def _renamings(
    before: Variables,
    after: Variables,
    values: Mapping[str, str],
    were_stored: Callable[[Mapping[str, str]], bool],
) -> dict[str, str]:
    """Return the removed secrets whose values other variables have, if the hash proves that."""
    removed = [name for name in before.since if name not in values]
    if not set(removed).intersection(before.secrets):
        return {}

    def candidates(old: str) -> list[str]:
        later = (new for new, since in after.since.items() if since > before.since[old])
        return [new for new in later if (new in after.secrets) == (old in before.secrets)]

    kept = {name: values[name] for name in before.since if name in values}
    for choice in islice(product(*map(candidates, removed)), _GUESSES):
        names = dict(zip(removed, choice, strict=True))
        if were_stored(kept | {old: values[new] for old, new in names.items()}):
            return {old: new for old, new in names.items() if old in before.secrets}
    return {}


# A rollback


def successors(
    control: Control, present: NetworkSpec, earlier: Iterable[ProcessorSpec]
) -> Iterator[tuple[str, str, str | SecretReference]]:
    """Yield the secrets of earlier processors that `env` has in another form today.

    Each is a processor, a variable, and the present entry of `env`. A secret that the user has
    named is not among them, since it has today's value.
    """
    today = {
        spec.name: {name: spec.env[name] for name in (*_references(spec), *plain_secrets(spec))}
        for spec in present.processors
    }
    concerned = [spec for spec in earlier if today.get(spec.name)]
    has_files = any(spec.env_file for spec in concerned)
    stored = control.store.secrets.list_with_former(present.name) if has_files else []

    for spec in concerned:
        files = {file.secret for file in spec.env_file}
        of_files = (variables_of(one.fingerprint) for one in stored if one.own_name in files)
        in_files = {name for variables in of_files for name in variables.secrets} - spec.env.keys()

        for name in sorted(today[spec.name].keys() & {*in_files, *_written_in_env(spec)}):
            if today[spec.name][name] != spec.env.get(name):
                yield spec.name, name, today[spec.name][name]


def plan(
    control: Control, present: NetworkSpec, target: NetworkSpec, version: int, *, force: bool
) -> Restored:
    """Return the variables that the processors of an earlier version get back.

    With `force`, a secret that may have been rotated gets its last value.

    Raises:
        Refused: a variable has no value any more, or may have been rotated.
    """
    before = {spec.name: spec for spec in present.processors}
    if not any(spec.secrets() or plain_secrets(spec) for spec in target.processors):
        return {}
    names = {spec.name for spec in target.processors}
    later = [spec for spec in present.processors if spec.name not in names]
    stored = {one.name: one for one in control.store.secrets.list_with_former(target.name)}

    restored: Restored = {}
    doubts = list[tuple[str, str]]()
    for spec in target.processors:
        now = before.get(spec.name, replace(spec, env={}, env_file=()))
        _refuse_missing(target.name, spec, now, stored)
        doubts += _replaced_in_env(spec, now, stored)
        doubts += _replaced_in_other_file(spec, now, stored)
        for heir in [now] if spec.name in before else later:
            doubts += _moved_from_env(spec, heir, stored)
        for name in {file.secret for file in spec.env_file} & stored.keys():
            history = _History(name, stored, version)
            if sources := history.sources(provided=spec.env):
                restored[name] = restored.get(name, {}) | sources
            doubts += history.doubts

    for variable, successor in () if force else doubts:
        raise Refused(
            f"{target.name}@{version} needs {variable}, whose value may have been rotated: "
            f"a later release has {successor}",
            remedy=f"set it with `flowctl update processor NAME --env {variable}=VALUE`, "
            "and repeat this command; or add --force to use its last value",
        )
    return restored


def store(control: Control, network: str, restored: Restored) -> None:
    """Give files the variables of a plan, in the transaction that applies it."""
    for secret in control.store.secrets.list_secrets(network) if restored else ():
        if secret.name in restored:
            variables = variables_of(secret.fingerprint)
            variables = replace(variables, restored=variables.restored | restored[secret.name])
            fingerprint = with_variables(secret.fingerprint, variables)
            author = control.who or secret.updated_by
            control.store.secrets.save(replace(secret, fingerprint=fingerprint, updated_by=author))


class _History:
    """The values of one file from a version until today."""

    def __init__(self, name: str, stored: Mapping[str, Secret], version: int) -> None:
        former = [one for one in stored.values() if one.is_former and one.own_name == name]
        former.sort(key=last_version_of)
        self._all = [(one.name, variables_of(one.fingerprint)) for one in (*former, stored[name])]
        self._first = sum(last_version_of(one) < version for one in former)
        self._version = version
        self.doubts = list[tuple[str, str]]()
        """The secrets that may have been rotated, each with its possible successor."""

    def sources(self, provided: Mapping[str, object]) -> dict[str, tuple[str, str]]:
        """Return where the variables are that the version had, and that are missing today."""
        secret, then = self._all[self._first]
        today = self._all[-1][1]
        if self._first == len(self._all) - 1:
            return {}

        needed = [name for name, since in then.since.items() if since <= self._version]
        missing = {*needed, *then.restored} - {*today.since, *provided}
        sources = {name: self._source(name, then.restored.get(name)) for name in sorted(missing)}
        if not then.is_known:
            sources[ALL] = secret, ALL
        return {name: one for name, one in sources.items() if today.restored.get(name) != one}

    def _source(self, variable: str, earlier: tuple[str, str] | None) -> tuple[str, str]:
        """Return the latest values that have a variable, and its name there."""
        source = earlier or (self._all[self._first][0], variable)
        name = source[1]
        is_secret = False
        for secret, variables in self._all:
            if name in variables.since:
                source = secret, name
                is_secret = name in variables.secrets
                name = variables.renamed.get(name, name)

        present, today = self._all[-1]
        if is_secret and source[0] != present:
            later = (new for new in today.secrets if today.since[new] > self._version)
            self.doubts += [(variable, new) for new in later]
        return source


def _references(spec: ProcessorSpec) -> dict[str, str]:
    """Return the secret of each variable in `env` that has one."""
    return {name: one.secret for name, one in spec.env.items() if isinstance(one, SecretReference)}


def _written_in_env(spec: ProcessorSpec) -> list[str]:
    """Return the secret variables whose values the recipe had in `env`."""
    # The secret of a renamed processor has its former name.
    stored = (
        name
        for name, secret in _references(spec).items()
        if secret == secret_name(spec.name, name) or fnmatchcase(secret, secret_name("*", name))
    )
    return [*plain_secrets(spec), *stored]


def _values_in_env(spec: ProcessorSpec, stored: Mapping[str, Secret]) -> dict[str, str]:
    """Return a text for each of these variables; equal texts mean equal values."""
    values = {name: spec.env[name] for name in _written_in_env(spec)}
    return {
        name: value if isinstance(value, str) else stored[value.secret].fingerprint or value.secret
        for name, value in values.items()
        if isinstance(value, str) or value.secret in stored
    }


def _refuse_missing(
    network: str, spec: ProcessorSpec, present: ProcessorSpec, stored: Mapping[str, Secret]
) -> None:
    """Refuse to return to a secret that was deleted."""
    files = {f"the variables of {file.path or 'the shell'}": file.secret for file in spec.env_file}
    for needed, secret in (_references(spec) | files).items():
        if secret not in stored and secret not in present.secrets():
            remedy = f"flowctl secret set {address_of(network, secret)}, and repeat this command"
            raise Refused(
                f'{spec.name} would need {needed}, but the secret "{secret}" has no value',
                remedy="apply the files of that version instead" if needed in files else remedy,
            )


def _replaced_in_env(
    spec: ProcessorSpec, present: ProcessorSpec, stored: Mapping[str, Secret]
) -> Iterator[tuple[str, str]]:
    """Yield the secrets written in `env` that are gone, while others with other values are new."""

    def only_in(one: ProcessorSpec, other: ProcessorSpec) -> dict[str, str]:
        values = _values_in_env(one, stored)
        return {name: value for name, value in values.items() if name not in other.env}

    added = only_in(present, spec)
    for name, value in only_in(spec, present).items():
        if value not in added.values():
            yield from ((name, successor) for successor in added)


def _moved_from_env(
    spec: ProcessorSpec, heir: ProcessorSpec, stored: Mapping[str, Secret]
) -> Iterator[tuple[str, str]]:
    """Yield the secrets written in `env` that a file or a later processor has today."""
    today = _values_in_env(heir, stored)
    files = [file for file in heir.env_file if file.secret in stored]

    for name, value in _values_in_env(spec, stored).items():
        if name not in heir.env:
            for file in files:
                if name in variables_of(stored[file.secret].fingerprint).since:
                    yield name, f"it in {file.path or 'the shell'}"
        elif heir.name != spec.name and today.get(name) != value:
            yield name, f"it in {heir.name}"


def _replaced_in_other_file(
    spec: ProcessorSpec, present: ProcessorSpec, stored: Mapping[str, Secret]
) -> Iterator[tuple[str, str]]:
    """Yield the secrets of a file that is no longer used, which a later file has too."""

    def only_in(one: ProcessorSpec, other: ProcessorSpec) -> Sequence[tuple[str, Secret]]:
        names = {file.secret for file in other.env_file}
        files = (file for file in one.env_file if file.secret in stored.keys() - names)
        return [(file.path or "the shell", stored[file.secret]) for file in files]

    for (_, old), (path, new) in product(only_in(spec, present), only_in(present, spec)):
        shared = variables_of(old.fingerprint).secrets & variables_of(new.fingerprint).since.keys()
        yield from ((name, f"it in {path}") for name in sorted(shared - spec.env.keys()))
