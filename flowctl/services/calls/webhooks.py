"""Deliveries to webhooks: check signatures, derive the input of the call, and record refusals."""

import base64
import hashlib
import json
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec

from flowctl.errors import InvalidInput, Misconfigured, NotFound, Refused, TooLarge
from flowctl.model.addresses import address_of
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.values import BYTES
from flowctl.model.calls.webhook_signatures import Headers
from flowctl.model.ids import CallId, call_ids, is_id
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.secret import Secret
from flowctl.model.networks.webhooks import REFUSED, Scheme, Webhook
from flowctl.portable.formats.references import ids_in, references_in
from flowctl.services.control import Control
from flowctl.services.secret_keys import PrivateKeys
lazy from flowctl.model.calls import field_paths, webhook_signatures
lazy from flowctl.recipe.load import event_checks
lazy from flowctl.services.calls import argument_checks, calls, json_text
lazy from flowctl.services.calls.http_bodies import is_form, payload_of  # needs the extra `api`

_log = logging.getLogger(__name__)
_DELIVERY_IDS = {
    Scheme.NONE: "idempotency-key",
    Scheme.GITHUB: "x-github-delivery",
    Scheme.STRIPE: ".id",
    Scheme.SLACK: ".event_id",
    Scheme.STANDARD: "webhook-id",
}
_MAX_SSL_CHECK = 200
"""Bytes of Slack's test of the certificate, which is read without a signature."""


class Verification(NamedTuple):
    """The answer to a request with which a sender tests the address; it makes no call."""

    text: str = ""
    headers: Headers = {}


class Delivery(NamedTuple):
    """A request that makes a call; senders `check` it first."""

    payload: Payload
    options: SendOptions
    ids: Sequence[CallId]

    def check(self, control: Control, socket: Socket) -> None:
        """Raise `InvalidArguments` if it does not match the annotations.

        Further fields are ignored.
        """
        if socket.task and socket.task.result:
            argument_checks.check(control, socket, [self.payload], is_delivery=True)


def find(control: Control, address: str) -> Socket:
    """Return the socket of a webhook by the end of its address.

    Raises:
        NotFound: there is none; the message names no others.
    """
    socket = control.store.flows.socket_with_address(address) if is_id(address) else None
    if socket is None or socket.spec.webhook is None:
        remedy = "`flowctl show socket NAME` prints the address"
        raise NotFound("webhook", "", message="no webhook has this address", remedy=remedy)
    return socket


def authenticate(
    control: Control,
    secrets_of: Callable[[Socket], list[str]],
    socket: Socket,
    headers: Headers,
    body: bytes,
) -> Verification | None:
    """Check the signature of a request; return the answer if it is a verification, which has none.

    Raises:
        InvalidSignature: it is not from the sender.
        Misconfigured: this host has no usable value of the secret.
    """
    webhook = _webhook(socket)
    if webhook.signature is Scheme.NONE:
        return None
    is_short = webhook.signature is Scheme.SLACK and len(body) <= _MAX_SSL_CHECK
    if is_short and b"ssl_check=1" in body.split(b"&"):
        return Verification()
    secrets = secrets_of(socket)
    if webhook.signature is Scheme.STANDARD and (challenge := headers.get("webhook-challenge")):
        response = webhook_signatures.challenge_response(secrets[0], challenge)
        return Verification(headers={"webhook-challenge-response": response})
    webhook_signatures.verify(webhook, secrets, headers, body, control.clock.now().timestamp())
    return None


def signing_secrets(keys: PrivateKeys, socket: Socket, of_network: Sequence[Secret]) -> list[str]:
    """Return the values with which the sender of a webhook may sign."""
    names = _webhook(socket).secrets()
    stored = {secret.name: secret for secret in of_network}
    if not (available := [stored[name] for name in names if name in stored]):
        name = address_of(socket.network, names[0])
        raise Misconfigured(f"secret {name} has no value", remedy=f"flowctl secret set {name}")
    try:
        return list(map(keys.decrypt, available))
    except Refused as error:
        raise Misconfigured(error.message, remedy=error.remedy) from error


def read(socket: Socket, headers: Headers, body: bytes) -> Delivery | Verification:
    """Return what an authentic request means; names of headers are in lower case.

    Raises:
        InvalidInput: the body is not what its type says.
        TooLarge: a form has too many fields.
    """
    webhook = _webhook(socket)
    scheme = webhook.signature

    if scheme is Scheme.GITHUB and headers.get("x-github-event") == "ping":
        return Verification("pong")
    if scheme is Scheme.STANDARD:
        headers = webhook_signatures.with_standard_names(headers)

    source = webhook.delivery_id or _DELIVERY_IDS[scheme]
    value = raw = calls.bytes_payload(body)
    if not webhook.raw:
        value = _value(socket, body, headers.get("content-type", ""))
    elif source.startswith(".") or scheme is Scheme.SLACK:
        value = _fields_of_raw(socket, body, headers.get("content-type", ""))

    if scheme is Scheme.SLACK and field_paths.find("type", value) == "url_verification":
        return Verification(str(field_paths.find("challenge", value) or ""))

    key = (
        field_paths.text_at(source, value) if source[0] == "." else headers.get(source.lower(), "")
    )
    if not key and scheme is not Scheme.NONE:  # such as a command of Slack, which has a unique body
        key = hashlib.sha256(body).hexdigest()

    payload = _as_event(socket, _with_headers(webhook, raw if webhook.raw else value, headers))
    # Workers fetch every ID, also that of an incomplete reference.
    if payload.content_type != BYTES and (ids_in(payload.body) or references_in(payload.body)):
        raise InvalidInput(
            "a delivery cannot refer to stored values", remedy="send the value itself"
        )

    # Providers change parts of a delivery when they repeat it, such as Stripe's `pending_webhooks`.
    has_providers_id = bool(key) and scheme is not Scheme.NONE and not webhook.delivery_id
    options = SendOptions(
        key=key, is_checked=True, key_suffices=has_providers_id, tolerates_outage=True
    )
    # By the ID of the socket, not by its queue: a repeat may arrive after a renaming.
    return Delivery(payload, options, call_ids(socket.id, key, [0]))


def _as_event(socket: Socket, payload: Payload) -> Payload:
    """Return the body for an event without the fields that its type lacks; others unchanged."""
    if not socket.spec.named_by or payload.content_type == BYTES:
        return payload

    return Payload(body=event_checks.declared_only(socket.spec, payload.body))


def _webhook(socket: Socket) -> Webhook:
    if socket.spec.webhook is None:
        raise Refused(
            f"{socket.name} is not a webhook", remedy="set the option `webhook` of the task"
        )
    return socket.spec.webhook


def _value(socket: Socket, body: bytes, content_type: str) -> Payload:
    """Return the value of a body; GitHub and Slack may wrap it in a form as `payload`."""
    webhook = _webhook(socket)

    def read_json(text: str | bytes) -> Payload:
        whole = json_text.with_whole_characters(text)
        if whole != text and not webhook.raw:
            name = socket.address
            _log.warning("webhook %s: half a character in a delivery became U+FFFD", name)
        return Payload(body=json_text.without_own_marks(calls.json_payload(whole).body))

    value = payload_of(body, content_type, read_json)
    is_wrapped = is_form(body, content_type) and webhook.signature in (Scheme.GITHUB, Scheme.SLACK)
    document = field_paths.find("payload", value) if is_wrapped else None
    return read_json(document) if isinstance(document, str) else value


def _fields_of_raw(socket: Socket, body: bytes, content_type: str) -> Payload:
    """Return what can be read of a body that is passed on as bytes, to find its ID."""
    with suppress(InvalidInput, TooLarge):
        return _value(socket, body, content_type)
    with suppress(InvalidInput, ValueError, RecursionError):  # such as a repeated key, or NaN
        text = json_text.with_whole_characters(body.decode(errors="replace"))
        value = json.loads(text, parse_constant=str, parse_float=str)
        return calls.json_payload(json.dumps(value))
    return calls.bytes_payload(body)


def _with_headers(webhook: Webhook, value: Payload, headers: Headers) -> Payload:
    if not webhook.headers:
        return value
    is_bytes = value.content_type == BYTES
    body = base64.b64encode(value.body).decode() if is_bytes else msgspec.Raw(value.body)
    chosen = {name: headers[name.lower()] for name in webhook.headers if name.lower() in headers}
    return Payload(body=msgspec.json.encode({"body": body, "headers": chosen}))


def record_refusal(control: Control, socket: Socket, reason: str) -> None:
    """Record an event; every reader sees it, so the reason must not quote the request."""
    event = Event(
        id=0,
        at=control.clock.now(),
        kind="socket",
        object=socket.name,
        action=REFUSED,
        note=reason,
        network=socket.network,
    )
    control.store.events.add([event])
