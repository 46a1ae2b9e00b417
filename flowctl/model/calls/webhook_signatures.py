"""The signatures of GitHub, Stripe, Slack and Standard Webhooks. Header names are lower case."""

import base64
import binascii
import hmac
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from flowctl.base.text.formatting import duration
from flowctl.errors import Denied, Misconfigured
from flowctl.model.networks.webhooks import Scheme, Webhook

Headers = Mapping[str, str]
_TIME_DIGITS = 12


class InvalidSignature(Denied):
    """A delivery is not signed with the secret of its webhook, or not recently."""


class _SignatureHeaders(NamedTuple):
    """What the headers of a delivery state."""

    signatures: Sequence[str]
    prefix: str = ""
    """What is signed before the body."""
    time: str | None = None


def verify(
    webhook: Webhook, secrets: Sequence[str], headers: Headers, body: bytes, now: float
) -> None:
    """Check that one signature of a delivery was made with one of the secrets.

    `now` is a Unix time.

    Raises:
        InvalidSignature: it was not; the message quotes nothing of the request.
        Misconfigured: a secret does not have the format of the scheme.
    """
    scheme = webhook.signature
    signature_headers = _read_signatures(scheme, headers)
    signed = signature_headers.prefix.encode("latin-1", "replace") + body
    expected = [_signature(scheme, _key(scheme, secret), signed) for secret in secrets]
    given = [signature.encode(errors="replace") for signature in signature_headers.signatures]

    if not any(hmac.compare_digest(valid, other) for valid in expected for other in given):
        raise InvalidSignature(
            "the signature does not match the secret",
            remedy="use the same secret on both sides, and no proxy that changes the body",
        )

    if signature_headers.time is None:
        return
    is_time = (
        signature_headers.time.isascii()
        and signature_headers.time.isdecimal()
        and len(signature_headers.time) <= _TIME_DIGITS
    )
    if not is_time or abs(now - int(signature_headers.time)) > webhook.tolerance:
        raise InvalidSignature(
            f"the time of the signature is not within {duration(webhook.tolerance)} of the present",
            remedy="check the clocks of both sides",
        )


def with_standard_names(headers: Headers) -> Headers:
    """Return headers in which those of Svix also have the names of Standard Webhooks."""
    names = [name for name in headers if name.startswith("svix-")]
    return {**{name.replace("svix", "webhook", 1): headers[name] for name in names}, **headers}


def challenge_response(secret: str, challenge: str) -> str:
    """Return the answer to the endpoint verification of Standard Webhooks.

    Its key is derived from the secret, so that nobody gets the signature of a delivery this way.
    """
    key = hmac.digest(_key(Scheme.STANDARD, secret), b"wev-v1", "sha256")
    return "v1," + _signature(Scheme.STANDARD, key, challenge.encode()).decode()


def _read_signatures(scheme: Scheme, headers: Headers) -> _SignatureHeaders:
    def header(name: str) -> str:
        if not (text := headers.get(name.lower(), "")):
            raise InvalidSignature(
                f"the header {name} is missing", remedy="give the secret to the sender"
            )
        return text

    if scheme is Scheme.GITHUB:
        return _SignatureHeaders(_values([header("X-Hub-Signature-256")], "sha256="))
    if scheme is Scheme.STRIPE:
        items = header("Stripe-Signature").split(",")
        time = next(iter(_values(items, "t=")), "")
        return _SignatureHeaders(_values(items, "v1="), f"{time}.", time)
    if scheme is Scheme.SLACK:
        items = [header("X-Slack-Signature")]
        time = header("X-Slack-Request-Timestamp")
        return _SignatureHeaders(_values(items, "v0="), f"v0:{time}:", time)
    headers = with_standard_names(headers)
    items = header("webhook-signature").split()
    time = header("webhook-timestamp")
    return _SignatureHeaders(_values(items, "v1,"), f"{header('webhook-id')}.{time}.", time)


def _values(items: Sequence[str], label: str) -> list[str]:
    """Return the items with a label; other signature versions are ignored, against downgrades."""
    return [item.removeprefix(label) for item in map(str.strip, items) if item.startswith(label)]


def _key(scheme: Scheme, secret: str) -> bytes:
    if scheme is not Scheme.STANDARD:
        return secret.encode()
    text = secret.strip().removeprefix("whsec_").rstrip("=")
    try:
        key = base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except binascii.Error, ValueError:
        key = b""
    if not key:
        raise Misconfigured(
            "the secret is not whsec_ followed by base64", remedy="copy it from the sender again"
        )
    return key


def _signature(scheme: Scheme, key: bytes, signed: bytes) -> bytes:
    digest = hmac.digest(key, signed, "sha256")
    return base64.b64encode(digest) if scheme is Scheme.STANDARD else digest.hex().encode()
