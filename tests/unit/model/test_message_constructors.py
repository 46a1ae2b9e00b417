"""Which attributes the constructors of messages pass on, and the formats that earlier releases read."""

import ast
import json
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base import decoding
from flowctl.broker.embedded.file import pack, unpack
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.state.db.fields import encode
from tests.support.attributes import FULL_MESSAGE, FULL_OPTIONS

ROOT = Path(__file__).parents[3]
VALUE = Value(b"text", "text/plain")
NOT_INHERITED = {
    "id", "body", "content_type", "parent", "plug", "argument", "together", "attempt", "hops", "gathers",
    "canvas", "reply_to", "again", "keyed", "sent_at", "scheduled", "reason", "origin", "replays", "extra",
    "delayed_until", "expires", "tags", "tagged", "timed", "round", "polls", "resent", "schedule_id",
    "passes_none", "key_suffices", "resends", "retried", "resumes",
}  # fmt: skip
RELEASED_JSON = {
    "id": 'c', "run_id": 'r', "body": 'MQ==', "content_type": 'text/plain', "parent": 'p', "plug": 'a-b',
    "argument": 'x', "together": 'x,y', "attempt": 2, "hops": 3, "gathers": [['a.b', 'g', 0, 1, 's']],
    "canvas": 'k:0', "reply_to": 'me', "again": True, "keyed": True, "traceparent": 't',
    "sent_at": '2026-07-30T12:00:00.000005Z', "reason": 'why', "origin": 'q', "replays": 'o',
    "extra": {'team': 'a'},
}  # fmt: skip
RELEASED_PROPERTIES = {
    "message_id": 'c', "correlation_id": 'r', "content_type": 'text/plain',
    "headers": {'x-fc-parent': 'p', 'x-fc-plug': 'a-b', 'x-fc-argument': 'x', 'x-fc-together': 'x,y', 'x-fc-canvas': 'k:0', 'x-fc-reason': 'why', 'x-fc-origin': 'q', 'x-fc-replays': 'o', 'x-fc-hops': 3, 'x-fc-again': True, 'x-fc-keyed': True, 'traceparent': 't', 'team': 'a', 'x-fc-attempt': 2, 'x-fc-gathers': '[["a.b","g",0,1,"s"]]', 'x-fc-sent-us': 1785412800000005},
    "reply_to": 'me', "timestamp": 1785412800,
}  # fmt: skip


def test_a_child_inherits_all_other_fields() -> None:
    inherited = {
        name: value
        for name, value in structs.asdict(FULL_MESSAGE).items()
        if name not in NOT_INHERITED
    }
    assert FULL_MESSAGE.child(CallId("c2"), VALUE) == Message(
        b"text", "text/plain", id="c2", parent="id", hops=FULL_MESSAGE.hops + 1, **inherited
    )


def test_each_option_of_a_send_sets_its_field() -> None:
    options = structs.asdict(FULL_OPTIONS)
    del options["key"], options["delay"], options["is_checked"], options["lifetime"]
    del (
        options["restart_failed"],
        options["tolerates_outage"],
        options["key_scope"],
        options["items"],
    )
    assert Message.first(CallId("c1"), VALUE, FULL_OPTIONS) == Message(
        b"text", "text/plain", id="c1", keyed=True, **options
    )


def test_a_first_message_without_options_starts_a_run() -> None:
    assert Message.first(CallId("c1"), VALUE) == Message(
        b"text", "text/plain", id="c1", run_id="c1"
    )


def test_options_have_the_types_and_defaults_of_their_fields() -> None:
    declared = {field.name: (field.type, field.default) for field in structs.fields(Message)}
    of_keys = "key", "restart_failed", "tolerates_outage", "key_scope", "items"
    for field in structs.fields(SendOptions):
        if field.name not in (*of_keys, "delay", "run_id", "is_checked", "lifetime"):
            assert declared[field.name] == (field.type, field.default)


@pytest.mark.slow
def test_messages_are_built_only_by_their_constructors_and_the_decoder() -> None:
    builders = {
        path.name
        for package in ("flowctl", "agentd", "schedulerd")
        for path in (ROOT / package).rglob("*.py")
        if "Message(" in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] == "Message"
        if ast.unparse(node.func) != "kombu.Message"  # that of Celery's request
    }
    assert builders == {"messages.py", "properties.py"}


def test_stored_messages_and_properties_are_those_of_earlier_releases() -> None:
    message = decoding.decode(json.dumps(RELEASED_JSON), Message)
    assert unpack(json.dumps(RELEASED_PROPERTIES).encode(), message.body) == message
    # Earlier releases ignore the further items of a position.
    position = ["a.b", "g", 0, 1, "s", "", []]
    assert json.loads(encode(message)).items() >= (RELEASED_JSON | {"gathers": [position]}).items()
    text = json.dumps([position], separators=(",", ":"))
    headers = RELEASED_PROPERTIES["headers"] | {"x-fc-gathers": text}
    assert json.loads(pack(message)) == RELEASED_PROPERTIES | {"headers": headers}
