"""A recovery names the calls and networks that the logs of survivors show since the backup."""

import json
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

from flowctl.features.hosts.rules import host_install, later_work

BACKUP = datetime(2020, 1, 1, tzinfo=UTC)


def line(call: str, hours: int) -> str:
    at = (BACKUP + timedelta(hours=hours)).isoformat()
    return json.dumps({"at": at, "call": call, "socket": "tasks.pay", "message": "paid"}) + "\n"


def test_only_the_work_after_the_backup_is_reported(tmp_path: Path) -> None:
    logs = {
        "h2.lan.shop.tasks.worker.1.log.1": line("before", -1) + line("first", 1),
        "h2.lan.shop.tasks.worker.1.log": line("first", 2) + "[1]\n\udcff{\n" + line("second", 3),
        "h2.lan.reports.tasks.worker.1.log": "",
        "h2.lan.deleted.tasks.worker.1.log": line("old", -9),
    }
    for name, text in logs.items():
        (tmp_path / name).write_text(text, errors="surrogateescape")
    os.utime(tmp_path / "h2.lan.deleted.tasks.worker.1.log", (0, 0))
    command = [sys.executable, "-c", later_work.READ_LOGS, tmp_path, "h2.lan", BACKUP.isoformat()]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    work = host_install.answer(output, later_work.LaterWork)
    assert work.last_at == BACKUP + timedelta(hours=3)
    network, calls, remedy = (text for _, text in later_work.describe({"h2": work}, ["shop"]))
    assert network.startswith("lost: reports, which ran here")
    assert "at least 2 calls" in calls
    assert calls.endswith("(shop/tasks.pay: 2)")
    assert remedy.endswith(str(tmp_path))
