"""Set, list and delete secrets, and create the keys that encrypt them.

The database has only public keys, so any client can encrypt; `secret_keys.py` has the private ones.
`provide` and `renew` serve the private instances of `flowctl run` and `dev`, which take their
secrets from environment variables.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Mapping

from msgspec import structs

from flowctl.base.config import encryption
from flowctl.base.text.formatting import first_of, plural
from flowctl.base.text.secret_forms import MIN_LENGTH
from flowctl.errors import Denied, InvalidInput, NotFound, Refused
from flowctl.model.addresses import Address, address_of
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.secret import (
    MAX_SIZE,
    ListedSecret,
    Secret,
    SecretKey,
    SecretReference,
)
from flowctl.recipe.syntax.scalars import NAME
from flowctl.services.control import Control, current_user
from flowctl.services.object_names import scope, split, the_network
lazy from flowctl.services import change_log, secret_keys

NEW_KEY = "flowctl secret new-key"
REENCRYPT = "flowctl secret reencrypt"

_OF_VARIABLE = "variable"
"""The fingerprint of a secret that a private instance has taken from a variable."""


def set_value(
    control: Control, address: str, value: str, fingerprint: str = ""
) -> tuple[Address, list[str]]:
    """Set the value of a secret; return its full name, and the processors that use it.

    They get new executors with the new value, while running calls end with the old one.

    Raises:
        InvalidInput: the name is invalid, or the value is (see `check_value`).
        NotFound: the network does not exist.
        Refused: this cluster of several hosts has no key yet, or another person locked a processor.
    """
    network, name = _address(control, address)
    control.may_write(Right.DEVELOP, network)
    if not re.fullmatch(NAME, name):
        raise InvalidInput(f'invalid name "{name}"', remedy="use letters, digits, - and _")
    check_value(value)
    secret = structs.replace(encrypt(control, network, name, value), fingerprint=fingerprint)
    try:
        users = _change_and_record(
            control, "set", network, name, lambda: control.store.secrets.save(secret)
        )
    except NotFound as error:
        error.remedy = "apply its recipe first; its processors wait for the secret"
        raise
    return address_of(network, name), users


def encrypt(control: Control, network: str, name: str, value: str) -> Secret:
    """Return a secret that is encrypted with the newest key.

    Raises:
        Refused: this cluster of several hosts has no key yet.
    """
    key = _encrypting_key(control)
    return Secret(
        network=network,
        name=name,
        key_id=key.id,
        encrypted=encryption.encrypt(value, key.public_key, address_of(network, name)),
        version=1,
        updated_by=control.who or current_user(),
        updated_at=control.clock.now(),
    )


def check_value(value: str) -> None:
    """Check that an environment variable can have this value, and that it can be masked in logs.

    Raises:
        InvalidInput: one of them is impossible; the message does not contain the value.
    """
    if not value:
        raise InvalidInput("the value is empty")
    if len(value) < MIN_LENGTH:
        raise InvalidInput(
            f"the value has fewer than {MIN_LENGTH} characters, so it would not be masked in logs",
            remedy="choose a longer one, or write it into the recipe if it need not be secret",
        )
    if "\0" in value:
        raise InvalidInput(
            "the value contains a NUL character, which environment variables cannot contain",
            remedy="encode it, for example with base64",
        )
    if (size := len(value.encode())) > MAX_SIZE:
        raise InvalidInput(
            f"the value has {size:,} bytes, the maximum is {MAX_SIZE:,}",
            remedy="store a key that the function uses to fetch the data",
        )


def list_secrets(control: Control, network: str = "") -> list[ListedSecret]:
    """Return the secrets of a network (or of all).

    Secrets that recipes refer to but that have no value are included.
    """
    network = scope(control, network)
    users = defaultdict[tuple[str, str], list[str]](list)

    # During a rollout, the previous code still runs and needs its secrets.
    stable = control.store.secrets.of_stable_sides(network)
    for processor in control.store.flows.processors(network):
        previous = stable.get((processor.network, processor.name), ())
        for name in processor.spec.all_secrets().union(previous):
            users[processor.network, name].append(processor.name)

    stored = {
        (entry.network, entry.name): entry for entry in control.store.secrets.list_secrets(network)
    }

    listed = []
    for key in sorted(stored.keys() | users.keys()):
        secret = stored.get(key)
        listed.append(
            ListedSecret(
                network=key[0],
                name=key[1],
                used_by=tuple(users.get(key, ())),
                updated_at=secret.updated_at if secret else None,
                updated_by=secret.updated_by if secret else "",
            )
        )

    return listed


def missing_secrets(control: Control, network: str) -> list[Address]:
    """Return the full names of the secrets that a network's processors use and that are not set."""
    return [
        address_of(secret.network, secret.name)
        for secret in list_secrets(control, network)
        if secret.updated_at is None
    ]


def delete(control: Control, address: str, *, force: bool = False) -> str:
    """Delete a secret and return its full name.

    Raises:
        NotFound: it does not exist.
        Refused: processors use it, and `force` is false.
    """
    network, name = _address(control, address)
    control.may_write(Right.DEVELOP, network)

    stored = {
        secret.name: secret.used_by
        for secret in list_secrets(control, network)
        if secret.updated_at
    }
    if (users := stored.get(name)) and not force:
        raise Refused(
            f"secret {address_of(network, name)} is used by {plural(len(users), 'processor')}: "
            f"{first_of(users)}",
            remedy="remove it from their recipe, or add --force; they cannot run without it",
        )

    _change_and_record(
        control, "rm", network, name, lambda: control.store.secrets.delete(network, name)
    )
    return address_of(network, name)


def new_key(control: Control) -> SecretKey:
    """Create a key that encrypts all values set from now on; this machine gets its private part.

    Raises:
        Misconfigured: the file for private keys cannot be written.
    """
    control.may_write()
    key = _create_key(control, only_first=False)
    change_log.note(control, "add", NEW_KEY, (f"secret-key/{key.id}",), "key for secrets created")
    return key


def reencrypt(control: Control) -> tuple[str, list[str]]:
    """Encrypt all values with the newest key.

    Returns its ID, and the names of those that had an older one.

    This machine needs the private parts of all these keys. Running functions are not interrupted.

    Raises:
        Refused: a key is missing here; nothing was changed.
        Denied: the account is limited to networks, or may not change the channels for alerts. Older
            keys would then still be in use.
    """
    control.may_write(Right.DEVELOP)
    newest = _encrypting_key(control)
    file = control.settings.secret_keys
    if newest.id not in secret_keys.read(file):
        message = f"{file} does not contain the newest key {newest.id}"
        raise Refused(message, remedy=secret_keys.REMEDY)
    if any(channel.key_id != newest.id for channel in control.store.alerts.channels()):
        _check_channels_may_change(control)
    private = secret_keys.PrivateKeys(file)

    def with_newest(secret: Secret) -> Secret:
        if secret.key_id == newest.id:
            return secret
        value = private.decrypt(secret)
        address = address_of(secret.network, secret.own_name)
        encrypted = encryption.encrypt(value, newest.public_key, address)
        return structs.replace(secret, key_id=newest.id, encrypted=encrypted)

    changed = control.store.secrets.reencrypt(with_newest)
    if changed:
        message = f"{plural(len(changed), 'secret')} encrypted again"
        change_log.note(control, "update", REENCRYPT, (f"secret-key/{newest.id}",), message)
    return newest.id, [address_of(secret.network, secret.name) for secret in changed]


def _check_channels_may_change(control: Control) -> None:
    try:
        control.may_write(Right.ADMINISTER)
    except Denied as error:
        message = f"a channel for alerts has an older key too, and {error.message}"
        raise Denied(message, remedy=f"ask an administrator to run: {REENCRYPT}") from None


def keys_for_hosts(control: Control) -> str:
    """Return the private keys of this cluster for hosts that run agents; the first one is created.

    It is empty if only other machines have them.
    """
    if not control.store.secrets.encryption_keys():
        _create_key(control, only_first=True)
    local_keys = secret_keys.read(control.settings.secret_keys)
    key_ids = (key.id for key in control.store.secrets.encryption_keys())
    return "".join(f"{local_keys[key_id]}\n" for key_id in key_ids if key_id in local_keys)


def provide(control: Control, spec: NetworkSpec, environ: Mapping[str, str]) -> None:
    """Set the secrets of a network that have no value, from the variables that will contain them.

    For a run in a private instance, where nobody could set them.

    Raises:
        Refused: a variable is not set.
        InvalidInput: a variable has a value that a secret cannot have.
    """
    variables = _variables(spec)
    known = {secret.name for secret in control.store.secrets.list_secrets(spec.name)}
    for name in sorted(variables.keys() - known):
        if not (value := environ.get(variables[name])):
            raise Refused(
                f'secret "{name}" has no value in this run',
                remedy=f"set the environment variable {variables[name]}",
            )
        _set_from_variable(control, address_of(spec.name, name), variables[name], value)


def renew(control: Control, spec: NetworkSpec, environ: Mapping[str, str]) -> list[str]:
    """Replace what an earlier session has provided.

    Returns warnings about the secrets that may not have the intended value.

    Raises:
        InvalidInput: a variable has a value that a secret cannot have.
    """
    variables = _variables(spec)
    warnings = []
    stored = {secret.name: secret for secret in control.store.secrets.list_secrets(spec.name)}

    for name, variable in sorted(variables.items()):
        value = environ.get(variable)
        if name in stored and stored[name].fingerprint != _OF_VARIABLE:
            if value:
                warnings.append(
                    f'secret "{name}" keeps the value that was set for it, not {variable}'
                )
        elif name in stored and value:
            _set_from_variable(control, address_of(spec.name, name), variable, value)
        elif name in stored:
            warnings.append(f'{variable} is not set, so secret "{name}" keeps its earlier value')

    return warnings


def shared_variable_warnings(control: Control, spec: NetworkSpec) -> list[str]:
    """Return a warning for each variable that has provided the values of several secrets."""
    variables = _variables(spec)
    provided = [
        variables[secret.name]
        for secret in control.store.secrets.list_secrets(spec.name)
        if secret.name in variables and secret.fingerprint == _OF_VARIABLE
    ]
    shared = sorted({variable for variable in provided if provided.count(variable) > 1})
    remedy = "give them their own values with `flowctl secret set`"
    return [f"several secrets get the value of {name}; {remedy}" for name in shared]


def _variables(spec: NetworkSpec) -> dict[str, str]:
    """Return the variable that will contain each secret."""
    return {
        value.secret: variable
        for processor in spec.processors
        for variable, value in processor.env.items()
        if isinstance(value, SecretReference)
    }


def _set_from_variable(control: Control, address: str, variable: str, value: str) -> None:
    try:
        set_value(control, address, value, _OF_VARIABLE)
    except InvalidInput as error:
        message = f"environment variable {variable}: {error.message}"
        raise InvalidInput(message, remedy=error.remedy) from error


def _address(control: Control, address: str) -> tuple[str, str]:
    """Return the network and the name of a secret."""
    network, name = split(control, address)
    return network or the_network(control), name


def require_key(control: Control) -> SecretKey | None:
    """Return the key that encrypts, or None if the first secret makes one; else raise `Refused`."""
    keys = control.store.secrets.encryption_keys()
    if not (keys or control.settings.state.startswith("sqlite:")):
        raise Refused(
            "this cluster has no key for secrets yet",
            remedy=f"{NEW_KEY}, as an administrator on a host that runs an agent",
        )
    return next(iter(keys), None)


def _encrypting_key(control: Control) -> SecretKey:
    # With SQLite, agents can only be on this machine, and read the file that is written here.
    return require_key(control) or _create_key(control, only_first=True)


def _create_key(control: Control, *, only_first: bool) -> SecretKey:
    private = encryption.new_private_key()
    public = encryption.public_key_of(private)
    # Before the public key is known: nobody encrypts a value that no host could decrypt.
    secret_keys.add(control.settings.secret_keys, private)
    key = SecretKey(id=encryption.id_of(public), public_key=public, created_at=control.clock.now())
    return control.store.secrets.add_key(key, only_first=only_first)


def _change_and_record(
    control: Control, verb: str, network: str, name: str, act: Callable[[], list[str]]
) -> list[str]:
    """Change a secret by `act`, and record that without the value, in one transaction.

    Raises:
        Refused: another person locked the network, or a processor that uses the secret.
    """
    action, done = {"set": ("update", "set"), "rm": ("delete", "deleted")}[verb]

    def work() -> tuple[list[str], Entry | None]:
        users = act()
        if control.author is None:
            return users, None
        command = f"flowctl secret {verb} {address_of(network, name)}"
        entry = change_log.entry_of(control, action, command, network)
        objects = (f"secret/{name}", *(f"processor/{user}" for user in users))
        return users, structs.replace(entry, objects=objects, result=f"secret {name} {done}")

    return control.store.journal.keep(work)
