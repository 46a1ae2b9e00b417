"""The values of `env_file`: read when a recipe is planned, stored as secrets when it is applied.

Each file becomes one secret, with its variables as JSON. An entry with `shell` instead of a path
takes the named variables from this process. A planner may be unable to decrypt the secret, so it
detects a change by a salted hash, the `fingerprint`, which is stored beside the secret.

A CI job gets a secret that it may not read as an empty variable. So the fingerprint also lists the
variables that had a value from the shell, and an empty variable does not replace such a value.

A copy in the environment `staging` reads `.env.staging` in place of `.env`, and never the file of
production. It also refuses a shell that has one of the secrets of production.
"""

import hashlib
import io
import json
import os
import re
from collections import ChainMap
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace
lazy from dotenv.parser import parse_stream

from flowctl.base.system import ssh_calls
from flowctl.base.text.formatting import first_of
from flowctl.base.text.secret_forms import MIN_LENGTH
from flowctl.errors import InvalidInput, Refused, TooLarge
from flowctl.model.addresses import address_of
from flowctl.model.networks.file_variables import hash_of, variables_of, with_variables
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.secret import MAX_SIZE, EnvFile, Secret, SecretReference
from flowctl.services.control import Control
lazy from flowctl.base.text import environments, secret_variables, texts
lazy from flowctl.recipe.dependencies import unused_settings
lazy from flowctl.services.access import secret_values
lazy from flowctl.services.sources import former_variables

SHELL = "variables of the shell"
"""What plans name instead of a file."""
VARIABLES = "secret variables"
"""What plans name for a value in `env` that is stored as a secret."""
_NAME = re.compile(r"[^\s=\0]+")
_REFERENCE = re.compile(r"\$\{(\w+)(?:\}|(:?)([-?+]))")
"""A whole reference, or its beginning up to the operator."""
_BRACE = re.compile(r"\$\{|\}")
_MAX_DEPTH = 20
_SOLE_REFERENCE = re.compile(r"\$\{(\w+)\}")
_CREDENTIAL = re.compile("KEY|PASS|SECRET|TOKEN|URL|DSN", re.IGNORECASE)
_SINGLE_QUOTED = re.compile(r"[^=]*=[ \t]*'")


@dataclass
class EnvFiles:
    """The files of a plan whose values differ from the stored ones."""

    spec: NetworkSpec
    changed: dict[str, tuple[str, str]] = field(default_factory=dict, repr=False)
    """The value and the fingerprint of each secret."""
    variables: dict[str, str] = field(default_factory=dict, repr=False)
    """The values in `env` that `env_secrets.py` has replaced, by their secrets."""
    hashes: dict[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    """For each of `changed` in production, the hashes of its secrets from the shell."""
    encrypted: dict[str, Secret] = field(default_factory=dict, repr=False)
    """Those of `changed` that a saved plan has; their values are unknown."""
    restored: dict[str, dict[str, tuple[str, str]]] = field(default_factory=dict)
    """The variables that a rollback brings back; see `former_variables.py`."""
    warnings: list[str] = field(default_factory=list)

    def edited(self) -> dict[str, tuple[str, ...]]:
        """Return the changed files by processor."""
        paths = {
            processor.name: tuple(
                file.path or SHELL
                for file in processor.env_file
                if file.secret in self.changed or file.secret in self.restored
            )
            + (VARIABLES,)
            * any(
                isinstance(value, SecretReference) and value.secret in self.changed
                for value in processor.env.values()
            )
            for processor in self.spec.processors
        }
        return {name: files for name, files in paths.items() if files}

    def compare(
        self, file: EnvFile, values: Mapping[str, str], from_shell: Collection[str], stored: str
    ) -> None:
        """Note the values of a file as changed, unless they have the `stored` fingerprint.

        Raises:
            Refused: an empty variable of the shell would replace one of several stored values.
        """
        value = _as_secret(values)
        _check_size(len(value.encode()), file.path or "the shell")
        fingerprint = fingerprint_of(value, stored)
        if stored.startswith(fingerprint):
            return

        emptied = _emptied(values, from_shell, stored)
        if not emptied:
            filled = ",".join(name for name in from_shell if values[name])
            self.changed[file.secret] = (
                value,
                f"{fingerprint}:{filled}" if from_shell else fingerprint,
            )
            return

        problem = f"this shell has no value for {first_of(emptied, 20)}"
        remedy = (
            "to store empty values: "
            f"flowctl secret rm {address_of(self.spec.name, file.secret)} --force, and apply again"
        )
        # The other values could have changed, and one secret cannot be replaced in part.
        if any(values.values()):
            raise Refused(
                f"{problem}, but the tasks have one from an earlier apply",
                remedy=f"set what is empty; or {remedy}",
            )
        self.warnings.append(f"{problem}: the stored values stay in use; {remedy}")

    def store(self, control: Control) -> None:
        """Set the secrets, in the transaction that applies the plan."""
        if self.restored:
            former_variables.store(control, self.spec.name, self.restored)

        for name, (value, text) in self.changed.items():
            if name in self.encrypted:
                control.store.secrets.save(self.encrypted[name])
                continue
            fingerprint = text if name in self.variables else self._with_names(control, name)
            secret_values.set_value(control, address_of(self.spec.name, name), value, fingerprint)

    def _with_names(self, control: Control, name: str) -> str:
        """Keep what a rollback needs of a file's stored values, and return the new fingerprint."""
        value, fingerprint = self.changed[name]
        network = self.spec.name
        old = next(
            (one for one in control.store.secrets.list_secrets(network) if one.name == name), None
        )
        stored = old.fingerprint if old else ""

        def were_stored(values: Mapping[str, str]) -> bool:
            return stored.startswith(fingerprint_of(_as_secret(values), stored))

        latest = control.store.journal.entries(network=network, versions=True, limit=1)
        version = max((entry.version for entry in latest), default=0) + 1
        variables = former_variables.replace_values(
            control, old, json.loads(value), version, were_stored
        )
        return with_variables(fingerprint, replace(variables, hashes=self.hashes.get(name, ())))


def plan(
    control: Control,
    spec: NetworkSpec,
    present: NetworkSpec | None,
    *,
    is_file: bool,
    environment: str = "",
    unset: Collection[str] = (),
    warns: bool = True,
) -> EnvFiles:
    """Read the files of a recipe file; of an edit only those that it adds to a processor.

    Otherwise the author of a stored network could choose which files of other users are read.
    `unset` are variables that its application looks up, and that have no value.

    Raises:
        InvalidInput: a file is invalid, or is missing and has no stored values.
        Refused: tasks would lose a variable of the shell that they have now, or its value; or a
            copy would get the secrets of production.
    """
    before = (
        {processor.name: processor.env_file for processor in present.processors} if present else {}
    )
    files = {
        file.secret: file
        for processor in spec.processors
        for file in processor.env_file
        if not control.is_remote and (is_file or file not in before.get(processor.name, [file]))
    }

    applied = [file for of_processor in before.values() for file in of_processor]
    lost = [file for file in applied if {*file.shell} & {*unset}]
    if not (files or lost):
        return EnvFiles(spec)

    stored = {
        secret.name: secret.fingerprint for secret in control.store.secrets.list_secrets(spec.name)
    }
    for file in lost:
        if file.secret in stored:
            _refuse_unset(file, [name for name in file.shell if name in unset], spec.name)

    # The same file in another directory, such as the checkout of a colleague, is no change.
    known = {file.secret: file for file in applied if is_file and file.path}
    planned = EnvFiles(
        replace(
            spec, processors=tuple(_with_paths(processor, known) for processor in spec.processors)
        )
    )

    read: dict[str, dict[str, str]] = {}
    earlier = {name: _earlier(spec, name) for name in files}
    for name, file in sorted(files.items(), key=lambda pair: len(earlier[pair[0]])):
        given = {key: text for other in earlier[name] for key, text in read.get(other, {}).items()}
        values, from_shell, warnings = _present_values(
            file, given, spec.name, environment, is_stored=name in stored
        )
        planned.warnings += warnings
        if values is not None:
            read[name] = values
            planned.compare(file, values, _protected(spec, file, from_shell), stored.get(name, ""))
            if name in stored and name in planned.changed:
                _refuse_incomplete([*warnings, *_empty_parts(file, environment)])
            _keep_shell_in_production(control, planned, file, values, from_shell)

    if warns:
        planned.warnings += _unused_by_builds(spec, read)
    return planned


@ssh_calls.on_client
def _present_values(
    file: EnvFile, earlier: dict[str, str], network: str, environment: str, *, is_stored: bool
) -> tuple[dict[str, str] | None, list[str], list[str]]:
    """Return the variables of a file, the names of those from the shell, and the warnings.

    The variables are None if the stored values are kept.
    """
    ssh_calls.require_named((file.path, file.shell))
    named, file = file, for_copy(file, environment)
    if absence := _absence(file, network, is_stored=is_stored):
        return None, [], [absence]
    if file != named and not os.path.lexists(file.path):
        warning = f"{network} gets no variables from {named.path}; a copy reads {file.path}"
        return {}, [], [warning]

    warnings: list[str] = []
    text, source = _text_of(file)
    values = parse(text, source, os.environ, earlier, warnings.append)
    return values, [name for name in _taken_from_shell(text, source) if name in values], warnings


def for_copy(file: EnvFile, environment: str) -> EnvFile:
    """Return the file that a copy reads: one whose name has the environment.

    >>> for name in (".env", ".env.staging", "staging.env", ".env.staging-2"):
    ...     print(for_copy(EnvFile(path=name, secret=""), "staging").path)
    .env.staging
    .env.staging
    staging.env
    .env.staging-2.staging
    """
    path = Path(file.path)
    if not (environment and file.path) or environment in path.name.split("."):
        return file
    return replace(file, path=str(path.with_name(f"{path.name}.{environment}")))


def _keep_shell_in_production(
    control: Control,
    planned: EnvFiles,
    file: EnvFile,
    values: Mapping[str, str],
    from_shell: Collection[str],
) -> None:
    """Note the secrets that production takes from the shell, and refuse to give one to a copy."""
    names = [name for name in from_shell if secret_variables.is_secret(name, values[name])]
    if not (names and file.secret in planned.changed):
        return

    network = planned.spec.name
    if not environments.environment_in_name(network):
        _, whole = planned.changed[file.secret]
        planned.hashes[file.secret] = tuple(fingerprint_of(values[name], whole) for name in names)
        return

    original = environments.original_of(network)
    stored = control.store.secrets.fingerprints(original)
    if same := _equal_to_stored(names, values, file, stored):
        raise Refused(
            f"{network} would get {first_of(same)} with the values that {original} has "
            "in production",
            remedy="set the values for the copy in this shell",
        )


def _equal_to_stored(
    names: list[str], values: Mapping[str, str], file: EnvFile, stored: Mapping[str, str]
) -> list[str]:
    """Return the variables whose values a network has, by the fingerprints of its secrets."""
    hashes = {one for text in stored.values() if hash_of(text) for one in variables_of(text).hashes}
    salts = {one.partition(":")[0] for one in hashes}
    same = [
        name for name in names if any(fingerprint_of(values[name], it) in hashes for it in salts)
    ]

    # Releases up to 0.9.0 have stored only a hash of all values together.
    whole = stored.get(file.secret, "")
    if not same and whole and whole.startswith(fingerprint_of(_as_secret(values), whole)):
        return names
    return same


def _as_secret(values: Mapping[str, str]) -> str:
    return json.dumps(values, sort_keys=True).ljust(MIN_LENGTH)


def _protected(spec: NetworkSpec, file: EnvFile, from_shell: list[str]) -> list[str]:
    """Return the variables that an empty value must not replace.

    A Celery or Django application gets variables that nobody has chosen.
    """
    users = (processor for processor in spec.processors if file in processor.env_file)
    if file.shell and any(processor.source.application for processor in users):
        return [name for name in from_shell if _CREDENTIAL.search(name)]
    return from_shell


@ssh_calls.on_client
def _empty_parts(file: EnvFile, environment: str) -> list[str]:
    """Return a sentence for each value that contains an empty variable, such as a password."""
    ssh_calls.require_named((file.path, file.shell))
    text, source = _text_of(for_copy(file, environment))
    return [
        f"{name} in {source} contains {part}, which is empty in this shell; "
        f"set it, or write ${{{part}:-}}"
        for _, name, value, is_literal in _entries(text, source)
        if value and not (is_literal or _SOLE_REFERENCE.fullmatch(value))
        for part in _SOLE_REFERENCE.findall(value)
        if os.environ.get(part) == ""
    ]


def _refuse_incomplete(sentences: Sequence[str]) -> None:
    """Refuse to replace stored values with those that lack a variable, as in another shell."""
    for sentence in sentences:
        problem, _, remedy = sentence.rpartition("; ")
        raise Refused(f"{problem}; that would replace the stored values", remedy=remedy)


def _taken_from_shell(text: str, source: str) -> Iterator[str]:
    """Yield the names of `shell`, or of the lines `NAME` and `NAME=${OTHER}` of a file."""
    for _, name, value, is_literal in _entries(text, source):
        reference = None if is_literal else _SOLE_REFERENCE.fullmatch(value or "")
        if value is None or (reference and reference[1] in os.environ):
            yield name


def _emptied(values: Mapping[str, str], from_shell: Collection[str], stored: str) -> list[str]:
    """Return the empty variables from the shell that have a value by the `stored` fingerprint."""
    empty = [name for name in from_shell if stored and not values[name]]
    if filled := hash_of(stored).split(":", 2)[2:]:
        return [name for name in empty if name in filled[0].split(",")]
    # Releases up to 0.9.0 have stored no names, and most shells have some empty variable.
    return [name for name in empty if _CREDENTIAL.search(name) or not any(values.values())]


def fingerprint_of(value: str, earlier: str) -> str:
    """Return `SALT:DIGEST` of a value; with the salt of an earlier one, so that they compare."""
    salt = earlier.partition(":")[0] or os.urandom(16).hex()
    digest = hashlib.scrypt(value.encode(), salt=salt.encode(), n=1 << 14, r=8, p=1)
    return f"{salt}:{digest[:16].hex()}"


def _unused_by_builds(spec: NetworkSpec, read: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
    """Yield warnings for the settings of pip, uv and Poetry among the variables that were read."""
    for processor in spec.processors:
        names = {name for file in processor.env_file for name in read.get(file.secret, ())}
        has_packages = processor.requirements or processor.source.dependencies
        if names and has_packages and not processor.interpreter:
            yield from unused_settings.of_variables(processor.name, sorted(names))


def _absence(file: EnvFile, network: str, *, is_stored: bool) -> str:
    """Return why the stored values of a file are kept; empty if it is read."""
    unset = [name for name in file.shell if name not in os.environ]
    if is_stored and file.path and not os.path.lexists(file.path):
        return f"there is no file {file.path}: its stored values stay in use"
    if is_stored and unset and len(unset) == len(file.shell):
        return f"this shell has none of {first_of(unset)}: their stored values stay in use"
    if unset:
        raise Refused(
            f"this shell lacks {first_of(unset, 20)}",
            remedy=f"set what is missing, or remove it from `shell` in the recipe of {network}",
        )
    return ""


def _refuse_unset(file: EnvFile, names: list[str], network: str) -> None:
    raise Refused(
        f"the tasks have {first_of(names, 20)} from an earlier apply, but this shell does not",
        remedy="set what is missing; or to do without: "
        f"flowctl secret rm {address_of(network, file.secret)} --force, and apply again",
    )


def values_of(file: EnvFile, earlier: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of a file, or of the shell; see `parse`."""
    return parse(*_text_of(file), os.environ, earlier)


def _text_of(file: EnvFile) -> tuple[str, str]:
    """Return the lines of a file or of `shell`, and its name for messages."""
    return "\n".join(file.shell) or _read(Path(file.path)), file.path or "the shell"


def _earlier(spec: NetworkSpec, name: str) -> list[str]:
    """Return the files that come before this one in all processors that have it.

    Only these count, because the file is stored once.
    """
    lists = ([file.secret for file in processor.env_file] for processor in spec.processors)
    first, *others = (names[: names.index(name)] for names in lists if name in names)
    return [secret for secret in first if all(secret in names for names in others)]


def _with_paths(spec: ProcessorSpec, known: Mapping[str, EnvFile]) -> ProcessorSpec:
    return replace(spec, env_file=tuple(known.get(file.secret, file) for file in spec.env_file))


def _read(file: Path) -> str:
    try:
        with file.open("rb") as stream:
            content = stream.read(16 * MAX_SIZE + 1)
    except OSError as error:
        remedy = "create it, or correct `env_file`"
        raise InvalidInput(f"cannot read {file}: {error.strerror}", remedy=remedy) from error
    _check_size(-(-len(content) // 16), str(file))  # comments do not count
    return texts.decode(content, str(file))


def _check_size(size: int, path: str) -> None:
    if size > MAX_SIZE:
        raise TooLarge(
            f"{path} has more than {MAX_SIZE >> 10} KiB of variables",
            remedy="split it into several files",
        )


def parse(
    text: str,
    source: str,
    environ: Mapping[str, str],
    earlier: Mapping[str, str] | None = None,
    warn: Callable[[str], None] = lambda _: None,
) -> dict[str, str]:
    """Return the variables of a dotenv file, without the settings of flowctl.

    Those settings would give access to the cluster.

    `${NAME}` refers to an earlier line, to the values of `earlier` files or to `environ`, and a
    name alone takes its value from `environ`. Messages name only lines: any part of one may be a
    part of a password.

    >>> text = "export A=1 # one\\nB='${A}'\\nC=${A}${X:-2}\\nHOST\\nFLOWCTL_HOME=/x"
    >>> parse(text, ".env", {"HOST": "db"})
    {'A': '1', 'B': '${A}', 'C': '12', 'HOST': 'db'}

    Raises:
        InvalidInput: a line is invalid, or `${NAME:?}` has no value.
    """
    values: dict[str, str] = {}
    known = ChainMap(values, {**environ, **(earlier or {})})
    unset: list[str] = []

    for line, name, value, is_literal in _entries(text, source):
        is_complete = value is not None or name in environ
        if value is not None and not is_literal:
            value, is_complete = _expand(value, known, f"{source}:{line}")
        if value is not None or is_complete:
            values[name] = environ[name] if value is None else value
            _check_size(len(values[name]), source)
        if not is_complete:
            unset.append(str(line))

    if unset:
        noun = "lines" if len(unset) > 1 else "line"
        location = f"{source}, {noun} {first_of(unset)}"
        warn(f"{location}: a variable is not set; set it, or write ${{NAME:-}}")

    return {name: value for name, value in values.items() if not name.startswith("FLOWCTL_")}


def _entries(text: str, source: str) -> Iterator[tuple[int, str, str | None, bool]]:
    """Yield the line, name and value of each variable, and whether it is in single quotes."""
    for name, value, (written, start), is_invalid in parse_stream(io.StringIO(text, newline=None)):
        line = start + written.count("\n", 0, len(written) - len(written.lstrip()))
        if is_invalid or "\0" in written or (name and not _NAME.fullmatch(name)):
            remedy = "write NAME=VALUE, with quotes around a value of several lines"
            raise InvalidInput(f"{source}:{line}: invalid line", remedy=remedy)
        if name:
            yield line, name, value, bool(_SINGLE_QUOTED.match(written))


def _expand(
    value: str, known: Mapping[str, str], location: str, depth: int = 0
) -> tuple[str, bool]:
    """Return a value with its references replaced, and whether each had a value or a default."""
    parts = []
    position = 0
    is_complete = True

    while reference := _REFERENCE.search(value, position):
        parts.append(value[position : reference.start()])
        name, skips_empty, operator = reference.groups()
        position = (
            _end_of_word(value, reference.end(), location, depth) if operator else reference.end()
        )

        is_set = name in known and bool(known[name] or not skips_empty)
        if operator == ("+" if is_set else "-"):
            text, has_values = _expand(
                value[reference.end() : position - 1], known, location, depth + 1
            )
        elif operator == "?" and not is_set:
            raise InvalidInput(f"{location}: a required variable is not set", remedy="set it")
        else:
            text = known[name] if is_set else ""
            has_values = is_set or bool(operator)

        parts.append(text)
        is_complete &= has_values

    return "".join([*parts, value[position:]]), is_complete


def _end_of_word(value: str, start: int, location: str, depth: int) -> int:
    """Return the position after the brace that closes a reference, which may contain others."""
    if depth >= _MAX_DEPTH:
        raise InvalidInput(f"{location}: references are nested too deeply")
    level = 1
    for brace in _BRACE.finditer(value, start):
        level += -1 if brace[0] == "}" else 1
        if not level:
            return brace.end()
    remedy = "add it, or put the value in single quotes"
    raise InvalidInput(f'{location}: a reference lacks its closing "}}"', remedy=remedy)
