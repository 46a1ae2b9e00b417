"""Which large values the worker stores, and which it reads."""

import json
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Send
from agentd.worker.executors.value_folder import ValueFolder, ids_of
from flowctl.errors import Malformed
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.portable.formats.references import json_reference
from flowctl.portable.formats.value_files import FETCHED


def test_a_failure_keeps_the_values_of_its_calls_and_its_retry() -> None:
    ids = [letter * 32 for letter in "abc"]
    result, sent, again = (json.dumps({"data": {"$flowctl": id_}}) for id_ in ids)
    now = datetime(2026, 1, 1, tzinfo=UTC)
    outcome = CallEnd(now, now, 0.0, Value(result.encode()), sends=(Send("a.x", "", 0, sent),))
    assert ids_of(outcome) == ids[:2]
    outcome.failure, outcome.retry = Failure(type="Retry", message=""), Send("a.x", "", 0, again)
    assert ids_of(outcome) == ids[1:]


def test_the_check_of_an_input_follows_no_link_of_a_task(tmp_path: Path) -> None:
    for name in ("shared", "private"):
        (tmp_path / name).mkdir()
    (fetched := tmp_path / "shared" / f"{'a' * 32}{FETCHED}").write_text("[1]")
    (passwords := tmp_path / "passwords.json").write_text('["planted"]')

    body = Value(json.dumps(json_reference("a" * 32, b"[1]")).encode())
    socket = SimpleNamespace(spec=SimpleNamespace(schemas=True))
    call: Any = SimpleNamespace(route=SimpleNamespace(socket=socket), input_parts=lambda: [body])
    control: Any = None
    folder = ValueFolder(control, "shop", fetched.parent, may_link=True, is_confined=True)
    assert folder.checked_input(call) == [b"[1]"]

    fetched.unlink()
    fetched.symlink_to(passwords)
    with pytest.raises(Malformed, match="a task has replaced"):
        folder.checked_input(call)
    assert not any((tmp_path / "private").iterdir())
