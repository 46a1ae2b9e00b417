"""What daemons write down."""

import json
import logging
from datetime import UTC, datetime

from flowctl.base.daemons.log import JsonFormatter


def test_record_timestamp_includes_the_time_zone() -> None:
    record = logging.makeLogRecord({"msg": "ready", "created": 1_792_890_000.25, "msecs": 250.0})
    timestamp = json.loads(JsonFormatter().format(record))["at"]
    assert datetime.fromisoformat(timestamp) == datetime.fromtimestamp(record.created, UTC)
