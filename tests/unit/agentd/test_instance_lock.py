import os
from pathlib import Path

import pytest

from agentd.system.instance_lock import acquire
from flowctl.errors import Conflict


def test_lock_is_exclusive_and_names_its_holder(tmp_path: Path) -> None:
    path = tmp_path / "run" / "agentd-h1.lock"
    number = acquire(path, "h1")
    with pytest.raises(
        Conflict, match=f'"h1" is already running on this host, pid {os.getpid()}'
    ) as caught:
        acquire(path, "h1")
    assert "--name" in caught.value.remedy
    os.close(number)
    os.close(acquire(path, "h1"))


def test_lock_is_not_inherited(tmp_path: Path) -> None:
    number = acquire(tmp_path / "lock", "h1")
    assert not os.get_inheritable(number)
    os.close(number)
