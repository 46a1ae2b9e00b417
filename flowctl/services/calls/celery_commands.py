"""Carries the remote control commands of a Celery application, and their replies.

Commands and replies are entries of the result backend (`portable/celery/entries.py`). Each has the
message that Celery has serialized: content type, encoding and base64. A command goes into the
mailbox of a deployment, whose worker passes the command to the process that has sent
`worker_ready`.
"""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from msgspec import json

from flowctl.base import decoding
from flowctl.model.ids import new_id
from flowctl.portable.celery.entries import DELETED, JSON, LASTING, Entry
from flowctl.portable.tasks.derived_ids import derived_id
from flowctl.services.control import Control


def register(control: Control, network: str, names: Collection[str]) -> None:
    """Record the commands that the executors of a network know."""
    entries = [Entry(_name_id(name), LASTING) for name in names]
    control.store.traffic.entries.write(network, entries)


def is_registered(control: Control, network: str, name: str) -> bool:
    """Return whether an executor of a network has reported a command."""
    return control.store.traffic.entries.has(network, _name_id(name))


def post(
    control: Control, network: str, deployment: str, message: Sequence[str], ticket: str
) -> None:
    """Put a command into a mailbox; with a ticket, the worker replies."""
    control.refuse_readonly()
    command = {"message": message, "reply_id": ticket and _reply_id(ticket, deployment)}
    entry_id = f"{_mailbox(deployment)}/{_time_key(control.clock.now())}-{new_id()}"
    control.store.traffic.entries.replace(network, _entry(entry_id, command))


def take(control: Control, network: str, deployment: str, since: datetime) -> list[Any]:
    """Empty a mailbox, and return the commands that were sent since a time, in their order."""
    entries = control.store.traffic.entries
    mailbox = _mailbox(deployment)
    posted = entries.members(network, mailbox)
    if posted:
        entries.write(network, [Entry(entry.id, DELETED) for entry in posted])
    first = f"{mailbox}/{_time_key(since)}"
    return [decoding.json_value(entry.body.encode()) for entry in posted if entry.id >= first]


def reply(control: Control, network: str, reply_id: str, message: Sequence[str]) -> None:
    """Store the reply to a command."""
    control.store.traffic.entries.write(network, [_entry(reply_id, message)])


def read_reply(control: Control, network: str, deployment: str, ticket: str) -> Any:
    """Return the message with the reply of a deployment; None if there is none yet."""
    reply_id = _reply_id(ticket, deployment)
    records = control.store.traffic.entries.records(network, [reply_id], is_confined=True)
    return decoding.json_value(records[0].body.encode()) if records else None


def _entry(entry_id: str, value: object) -> Entry:
    return Entry(entry_id, "", JSON, json.encode(value).decode())


def _name_id(name: str) -> str:
    return f"command-names/{derived_id('command', name)}"


def _mailbox(deployment: str) -> str:
    return f"commands-{derived_id('mailbox', deployment)}"


def _reply_id(ticket: str, deployment: str) -> str:
    return f"reply-{derived_id('reply', ticket, deployment)}"


def _time_key(time: datetime) -> str:
    return f"{int(time.timestamp() * 1e6):020}"
