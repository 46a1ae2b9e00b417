"""Plans to store the values in `env` that look like secrets as secrets.

Each variable of a processor has one secret, whatever its value is. So a return to an earlier
version does not bring back a password that was changed since.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.base.text.secret_variables import hidden, is_hidden
from flowctl.errors import InvalidInput
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.hidden_variables import plain_secrets, secret_name
from flowctl.model.networks.secret import Secret, SecretReference
from flowctl.services.control import Control
from flowctl.services.sources.env_files import EnvFiles, fingerprint_of
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.services.access import secret_values


def plan(control: Control, files: EnvFiles, present: NetworkSpec | None, origin: Origin) -> None:
    """Put the names of secrets into the spec of `files`, and note the values that change.

    Raises:
        InvalidInput: a variable has the `***` of an export, and no stored value.
    """
    before = {spec.name: spec for spec in present.processors} if present else {}
    processors = [_unhidden(spec, before.get(spec.name)) for spec in files.spec.processors]
    files.spec = replace(files.spec, processors=tuple(processors))
    if not any(map(plain_secrets, processors)):
        return

    secrets = control.store.secrets
    stored = {secret.name: secret.fingerprint for secret in secrets.list_secrets(files.spec.name)}
    has_key = not control.settings.shared or bool(secrets.encryption_keys())
    # A hash is slow on purpose, and processors share most values: all secrets get the same salt.
    salt = next((text for name, text in stored.items() if name.startswith("env-") and text), "")
    fingerprints: dict[tuple[str, str], str] = {}

    for position, spec in enumerate(processors):
        former = before[spec.name].env if spec.name in before else {}
        env = dict(spec.env)

        for variable, value in plain_secrets(spec).items():
            # A value of an earlier release stays in an edit of other keys, which restarts nothing.
            if former.get(variable) == value and (origin is Origin.EDIT or not has_key):
                continue

            name = secret_name(spec.name, variable)
            env[variable] = SecretReference(name)
            if origin is Origin.VERSION and name in stored:
                continue

            earlier = stored.get(name) or salt
            key = value, earlier.partition(":")[0]
            fingerprint = fingerprints.get(key) or fingerprint_of(value, earlier)
            salt = salt or fingerprint
            fingerprints[value, fingerprint.partition(":")[0]] = fingerprint

            files.variables[name] = value
            if fingerprint != stored.get(name):
                secret_values.check_value(value)
                files.changed[name] = value, fingerprint

        processors[position] = replace(spec, env=env)

    files.spec = replace(files.spec, processors=tuple(processors))


def _unhidden(spec: ProcessorSpec, present: ProcessorSpec | None) -> ProcessorSpec:
    """Return a processor with the stored values of the variables that an export has hidden."""
    kept = {}
    for name, value in spec.env.items():
        if not (isinstance(value, str) and is_hidden(name, value)):
            continue

        former = present.env.get(name, "") if present else ""
        if not (isinstance(former, SecretReference) or hidden(name, former) == value):
            raise InvalidInput(
                f"the value of {name} in {spec.name} is hidden by ***",
                remedy="write the value, or `{secret: NAME}`",
            )
        kept[name] = former

    return replace(spec, env=spec.env | kept) if kept else spec


def with_values(spec: ProcessorSpec, files: EnvFiles | None) -> ProcessorSpec:
    """Return a processor of a plan with the values that its recipe has, for a private instance."""
    values = files.variables if files else {}
    env = {
        name: values.get(value.secret, value) if isinstance(value, SecretReference) else value
        for name, value in spec.env.items()
    }
    return replace(spec, env=env)


def encrypted(control: Control, files: EnvFiles | None) -> tuple[Secret, ...]:
    """Return the changed values for a saved plan, which only the hosts can decrypt.

    Raises:
        Refused: this cluster of several hosts has no key yet.
    """
    if files is None:
        return ()
    return tuple(
        replace(secret_values.encrypt(control, files.spec.name, name, value), fingerprint=text)
        for name, (value, text) in files.changed.items()
        if name in files.variables
    )


def add_encrypted(control: Control, files: EnvFiles, saved: Sequence[Secret]) -> None:
    """Note the values of a saved plan that are not stored yet."""
    stored = control.store.secrets.fingerprints(files.spec.name) if saved else {}
    for secret in saved:
        is_stored = secret.fingerprint == stored.get(secret.name, "")
        if secret.network == files.spec.name and not is_stored:
            files.changed[secret.name] = "", secret.fingerprint
            files.encrypted[secret.name] = secret
