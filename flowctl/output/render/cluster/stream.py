"""The text format of the event stream.

The keys of an event show its type (`model/cluster/event_documents.py`). With `socket` it is about a
call, and `name` is the call's ID. With `status` an attempt has ended, and with `data` the function
has emitted something. Other events change the state of an object, and may have a `note`.
"""

import json
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import clock_time, duration, printable
from flowctl.model.cluster.event_documents import EventDocument


def line(document: EventDocument) -> str:
    """Return a document as a line of text."""
    at = clock_time(datetime.fromisoformat(document["at"]))
    where = document["socket"] if "socket" in document else document["kind"]
    parts = [
        at,
        f"{where} {str(document['name'])[:12] if 'socket' in document else document['name']}",
    ]
    parts.append(" ".join([document["action"], *_ending(document)]))
    return printable("  ".join(parts)) + "\n"


def _ending(document: EventDocument) -> list[str]:
    if "status" in document:
        ending = [str(document["status"]), duration(document["duration"])]
        return [*ending, *([document["error"]] if document["error"] else [])]
    if "data" in document:
        return [_plain(document["data"])]
    return [document["note"]] if document.get("note") else []


def _plain(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
