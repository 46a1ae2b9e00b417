"""A copy of what the HTTP API needs to accept a send while the database is unreachable.

It is renewed also without requests. Otherwise a token or an address that was revoked long ago would
work again in an outage.
"""

from collections.abc import Sequence
from functools import partial

from flowctl.errors import FlowError
from flowctl.model.cluster.access import Token
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.secret import Secret
from flowctl.services.control import Control, current_revision
from flowctl.services.outages import LastKnown, unless_unreachable
lazy from flowctl.services.access import tokens
lazy from flowctl.services.calls import webhooks

RENEWAL = 2.0
"""Seconds between two calls of `renew`."""
_RENEWAL_TIMEOUT = 5.0


class KnownAccess:
    """Reads tokens, webhooks and their secrets from the database, or in an outage from the copy."""

    def __init__(self) -> None:
        self._tokens = LastKnown[Token]()
        """By the hash of their secret."""
        self._webhooks = LastKnown[Socket]()
        """By the end of their address."""
        self._secrets = LastKnown[Sequence[Secret]]()
        """By network; they are encrypted."""
        self._revision: int | None = None

    def token(self, control: Control, secret: str) -> Token:
        """Return the token with this secret; raises as `tokens.check` does."""
        look_up = partial(tokens.check, control, secret)
        token = self._tokens.read(control, tokens.digest(secret), look_up, "an unknown token")
        tokens.refuse_expired(control, token)
        return token

    def webhook(self, control: Control, address: str) -> Socket:
        """Return the socket of a webhook; raises as `webhooks.find` does."""
        look_up = partial(webhooks.find, control, address)
        return self._webhooks.read(control, address, look_up, "an unknown address")

    def secrets(self, control: Control, network: str) -> Sequence[Secret]:
        """Return the secrets of a network."""
        look_up = partial(control.store.secrets.list_secrets, network)
        return self._secrets.read(control, network, look_up, "a signature")

    def renew(self, control: Control) -> None:
        """Replace the copy, unless the database is unreachable; discard it if it cannot be read."""
        try:
            with unless_unreachable(_RENEWAL_TIMEOUT):
                self._read(control)
        except FlowError:
            self._revision = None
            for copy in (self._tokens, self._webhooks, self._secrets):
                copy.answers = {}

    def _read(self, control: Control) -> None:
        store = control.store
        self._tokens.answers = store.tokens.by_digest()
        revision = current_revision(control)
        if revision != self._revision:
            addresses = store.flows.webhook_addresses()
            hooks = [socket for socket in store.flows.sockets() if socket.id in addresses]
            self._webhooks.answers = {addresses[socket.id]: socket for socket in hooks}
            self._revision = revision
        signed = {
            socket.network
            for socket in self._webhooks.answers.copy().values()
            if socket.spec.webhook and socket.spec.webhook.secrets()
        }
        self._secrets.answers = {name: store.secrets.list_secrets(name) for name in signed}
