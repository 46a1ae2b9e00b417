"""Signatures of webhooks: the published examples, and others that the official libraries made."""

import pytest

from flowctl.errors import Misconfigured
from flowctl.model.calls.webhook_signatures import InvalidSignature, challenge_response, verify
from flowctl.model.networks.webhooks import Scheme, Webhook

STANDARD_SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
STANDARD = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
STRIPE = "33aa1568c6627d0d2d42556693c208077ca8f8b437ac8d9d6ebb6c2c650033eb"
EXAMPLES: dict[Scheme, tuple[str, dict[str, str], bytes, int]] = {
    Scheme.GITHUB: (
        "It's a Secret to Everybody",
        {
            "x-hub-signature-256": "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
        },
        b"Hello, World!",
        0,
    ),
    Scheme.STRIPE: (
        "whsec_test_secret",
        {"stripe-signature": f"t=1700000000,v1={'0' * 64},v1={STRIPE},v0=ff"},
        b'{"id": "evt_1"}',
        1700000000,
    ),
    Scheme.SLACK: (
        "8f742231b10e8888abcd99yyyzzz85a5",
        {
            "x-slack-request-timestamp": "1531420618",
            "x-slack-signature": "v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503",
        },
        (
            b"token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V"
            b"&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text="
            b"&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554%2F"
            b"96rGlfmibIGlgcZRskXaIFfN&trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c"
        ),
        1531420618,
    ),
    Scheme.STANDARD: (
        STANDARD_SECRET,
        {
            "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
            "webhook-timestamp": "1614265330",
            "webhook-signature": f"v1a,AAAA v1,BBBB {STANDARD}",
        },
        b'{"test": 2432232314}',
        1614265330,
    ),
}


@pytest.mark.parametrize("scheme", EXAMPLES)
def test_only_the_unchanged_example_is_accepted(scheme: Scheme) -> None:
    (secret, headers, body, now), webhook = EXAMPLES[scheme], Webhook(signature=scheme)
    verify(webhook, ["whsec_b3RoZXI", secret], headers, body, now)
    with pytest.raises(InvalidSignature, match="does not match"):
        verify(webhook, ["whsec_b3RoZXI"], headers, body, now)
    with pytest.raises(InvalidSignature, match="does not match"):
        verify(webhook, [secret], headers, body + b"\n", now)
    for name in headers:
        for value in ("", "\xe4=,", "1"):
            with pytest.raises(InvalidSignature):
                verify(webhook, [secret], headers | {name: value}, body, now)


@pytest.mark.parametrize("scheme", [Scheme.STRIPE, Scheme.SLACK, Scheme.STANDARD])
def test_the_time_must_be_within_the_tolerance(scheme: Scheme) -> None:
    secret, headers, body, now = EXAMPLES[scheme]
    for sign in (-1, 1):
        verify(Webhook(signature=scheme), [secret], headers, body, now + sign * 300)
        verify(Webhook(signature=scheme, tolerance=600), [secret], headers, body, now + sign * 301)
        with pytest.raises(InvalidSignature, match="not within 5m"):
            verify(Webhook(signature=scheme), [secret], headers, body, now + sign * 301)


def test_other_versions_of_signatures_are_ignored() -> None:
    secret, _, body, now = EXAMPLES[Scheme.STRIPE]
    headers = {"stripe-signature": f"t={now},v0={STRIPE}"}
    with pytest.raises(InvalidSignature):
        verify(Webhook(signature=Scheme.STRIPE), [secret], headers, body, now)


@pytest.mark.parametrize("secret", ["whsec_", "not base64!", "whpk_AAAA", "whsec_ä"])
def test_a_malformed_secret_is_a_fault_of_the_receiver(secret: str) -> None:
    _, headers, body, now = EXAMPLES[Scheme.STANDARD]
    with pytest.raises(Misconfigured):
        verify(Webhook(signature=Scheme.STANDARD), [secret], headers, body, now)


def test_the_answer_to_a_challenge_is_that_of_the_official_library() -> None:
    assert (
        challenge_response(STANDARD_SECRET, "abc123")
        == "v1,lKqUSrOo6PnegcLSZjd34tiZhz1Xpt2KdE/Pb2CwNLU="
    )
