"""Webhooks: sockets that other systems call without a token."""

from enum import StrEnum
from typing import Annotated

from msgspec import Struct

from flowctl.model.declarations import RecipeKey

PATH = "/hooks/"
"""The address of a webhook is this with a random text, which outlasts a renaming."""
REFUSED = "refused"
"""The action of events about deliveries that a webhook did not accept."""


class Scheme(StrEnum):
    """How a sender signs its deliveries."""

    NONE = "none"
    GITHUB = "github"
    STRIPE = "stripe"
    SLACK = "slack"
    STANDARD = "standard"


class Webhook(Struct, frozen=True, kw_only=True):
    """The webhook of a socket."""

    signature: Annotated[
        Scheme, RecipeKey("Signature that deliveries must have; standard is Standard Webhooks.")
    ] = Scheme.NONE
    secret: Annotated[
        str,
        RecipeKey(
            "Secret that signs them, as for `flowctl secret set`.",
            "named",
            "the signature with -webhook, such as stripe-webhook",
        ),
    ] = ""
    previous_secret: Annotated[
        str, RecipeKey("Secret that is also accepted, during a rotation.", "named")
    ] = ""
    tolerance: Annotated[
        float, RecipeKey("Maximum age of a signature; those of github have no time.", "span")
    ] = 300.0
    delivery_id: Annotated[
        str,
        RecipeKey(
            "Header by which repeats are recognized, or a path into the body such as .event.id.",
            "some_text",
            "that of the signature, else Idempotency-Key",
        ),
    ] = ""
    headers: Annotated[
        tuple[str, ...],
        RecipeKey("Headers to pass on; the input is then {body, headers}.", "some_text"),
    ] = ()
    raw: Annotated[bool, RecipeKey("Pass the body as bytes, whatever its type is.")] = False

    def secrets(self) -> tuple[str, ...]:
        """Return the names of the secrets that may sign a delivery."""
        if self.signature is Scheme.NONE:
            return ()
        return tuple(
            filter(None, (self.secret or f"{self.signature}-webhook", self.previous_secret))
        )
