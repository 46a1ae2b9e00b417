"""The secrets that this machine can decrypt, to mask them where no worker has marked them."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec
from msgspec import structs

from flowctl.base import decoding
from flowctl.base.distributions import require_cluster
from flowctl.base.text.marked_secrets import KnownSecrets
from flowctl.base.text.secret_variables import secret_parts
from flowctl.errors import FlowError
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import with_marked_secrets
from flowctl.services.control import Control
lazy from flowctl.services.secret_keys import PrivateKeys


def marked_in(control: Control, network: str, messages: Sequence[Message]) -> list[Message]:
    """Return messages in which screens find the secrets of a network."""
    secrets = KnownSecrets(_values(control, network) if messages else ())
    return [
        structs.replace(message, body=with_marked_secrets(message, secrets).body)
        for message in messages
    ]


def _values(control: Control, network: str) -> Iterator[str]:
    with suppress(FlowError, OSError):  # an account or a user may not be allowed to read them
        if not control.settings.secret_keys.exists():
            return

        keys = _private_keys(control)
        for secret in control.store.secrets.list_secrets(network):
            with suppress(FlowError):
                yield from _parts(keys.decrypt(secret))


def _private_keys(control: Control) -> PrivateKeys:
    require_cluster("Reading secrets")  # the client alone cannot decrypt
    return PrivateKeys(control.settings.secret_keys)


def _parts(value: str) -> Iterator[str]:
    """Yield a value and the secrets in it; that of an env file is an object of variables."""
    yield value
    try:
        yield from secret_parts(decoding.decode(value.encode(), dict[str, str]))
    except msgspec.DecodeError:
        yield from secret_parts({"": value})
