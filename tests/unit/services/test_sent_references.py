"""A sender refers only to stored values that it may read, and cannot claim what they contain."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.calls.field_paths import find
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.access import Role
from flowctl.services.access import tokens
from flowctl.services.calls import calls
from flowctl.services.control import Control
from tests.support.screen import home, shop


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with home(tmp_path) as made:
        recipe = shop(["parse"])
        recipe["processors"]["parse"]["sockets"]["do"] = {"task": "do", "tags": {"order": "id"}}
        for name in ("shop", "mail"):
            made.apply(recipe | {"network": name})
        yield made.control


@pytest.fixture
def reference(control: Control) -> Payload:
    """That of an object in `shop`, which is stored whole."""
    value = {"id": 7} | {str(number): "x" * 600 for number in range(2000)}
    return calls.sendable(control, "shop", [Payload(json.dumps(value).encode())])[0]


def test_a_token_refers_only_to_values_of_its_networks(
    control: Control, reference: Payload
) -> None:
    own, _ = tokens.add(control, "own", Role.OPERATOR, ["shop"])
    other, _ = tokens.add(control, "other", Role.OPERATOR, ["mail"])
    caller, _ = tokens.add(control, "caller", Role.CALLER, sockets=["shop/parse.do"])
    assert calls.sendable(control.limit_to(own), "shop", [reference]) == [reference]
    for token in (other, caller):
        with pytest.raises(InvalidInput, match="which this sender cannot read"):
            calls.sendable(control.limit_to(token), token.networks[0], [reference])


def test_a_field_that_a_sender_notes_is_read_again(control: Control, reference: Payload) -> None:
    forged = Payload(json.dumps(json.loads(reference.body) | {"field id": 8}).encode())
    assert find("id", forged) == 8
    socket = control.store.flows.socket("parse.do", "shop")
    (message,) = calls.messages(control, socket, [forged])
    assert find("id", message) == 7
