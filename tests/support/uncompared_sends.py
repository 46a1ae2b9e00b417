"""Sends with keys that only a worker can check, as those of a webhook in an outage."""

import json

from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.ids import CallId, keyed_call_id
from flowctl.services.calls import calls, publishing
from flowctl.services.control import Control
from flowctl.services.networks import sockets


def send_uncompared(control: Control, address: str, value: object, key: str) -> CallId:
    """Publish a value under the first ID of a key, without a look at what the key was used for."""
    socket = sockets.find(control, address)
    call_id = keyed_call_id(socket.scope_of_keys, key)
    payload = Payload(body=json.dumps(value).encode())
    messages = calls.messages(control, socket, [payload], SendOptions(key=key), ids=[call_id])
    publishing.publish(control, socket, messages)
    return call_id
