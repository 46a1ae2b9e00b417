"""Check the webhook of a socket."""

from __future__ import annotations

import re
from collections.abc import Iterator

from flowctl.model.calls import field_paths
from flowctl.model.networks.flow import ProcessorSpec, SocketSpec, Track
from flowctl.model.networks.webhooks import Scheme, Webhook
from flowctl.recipe.syntax.diagnostics import Notes

_HEADER = r"[A-Za-z0-9][A-Za-z0-9_-]*"
_CREDENTIALS = r"auth|cookie|token|secret|signature|hmac|password|credential|jwt|(api|access).?key"


def check_webhook(path: str, owner: ProcessorSpec, socket: SocketSpec, notes: Notes) -> None:
    """Report keys of a webhook that would have no effect, or would store credentials."""
    if (webhook := socket.webhook) is None or notes.has(path := f"{path}.webhook"):
        return
    for key, message, remedy in (*_unused_keys(webhook), *_invalid_names(webhook)):
        notes.add(f"{path}.{key}", message, remedy)
    if socket.wait_all:
        remedy = "put the webhook on another socket, and plug that into this one"
        notes.add(path, "a socket that waits for all plugs takes no deliveries", remedy)
    if owner.track is not Track.ALL and (webhook.secrets() or webhook.delivery_id):
        message = (
            f"repeats are recognized by their records, but {owner.name} has track: {owner.track}"
        )
        notes.add(path, message, "write `track: all`")


def _unused_keys(webhook: Webhook) -> Iterator[tuple[str, str, str]]:
    has_tolerance = webhook.tolerance != Webhook().tolerance
    if webhook.signature is Scheme.NONE:
        signature_keys = ["secret", "previous_secret"]
        if has_tolerance:
            signature_keys.append("tolerance")
        for key in signature_keys:
            if getattr(webhook, key):
                remedy = "add signature: github, stripe, slack or standard"
                yield key, f'"{key}" requires a signature', remedy
    if webhook.signature is Scheme.GITHUB and has_tolerance:
        yield "tolerance", "the signatures of GitHub contain no time", "remove it"


def _invalid_names(webhook: Webhook) -> Iterator[tuple[str, str, str]]:
    source = webhook.delivery_id
    if source.startswith("."):
        try:
            field_paths.parse(source)
        except ValueError as error:
            yield "delivery_id", str(error), ""
    elif source and not re.fullmatch(_HEADER, source):
        remedy = "a path into the body begins with a dot: .event.id"
        yield "delivery_id", f"invalid name of a header {source!r}", remedy
    for name in webhook.headers:
        if not re.fullmatch(_HEADER, name):
            yield (
                "headers",
                f"invalid name of a header {name!r}",
                "write one such as X-GitHub-Event",
            )
        elif re.search(_CREDENTIALS, name, re.IGNORECASE):
            yield "headers", f"{name} is a credential, and inputs are recorded", "remove it"
