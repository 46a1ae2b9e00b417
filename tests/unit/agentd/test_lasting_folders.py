"""Which networks keep files on a host."""

import os
import pwd
from pathlib import Path

import pytest

from agentd.host.lasting_folders import networks_with_files
from flowctl.portable.lasting_folder import IN_HOME


def test_only_networks_with_a_file_count_also_in_the_home_of_a_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert networks_with_files(tmp_path, []) == ()
    (tmp_path / "files/by-name").mkdir(parents=True)
    for name in ("empty", "own", "shop"):
        (tmp_path / "files" / f"id-{name}").mkdir()
        (tmp_path / "files/by-name" / name).symlink_to(f"../id-{name}")
    (tmp_path / "files/id-shop/.ledger").touch()
    (tmp_path / "home" / IN_HOME / "id-own/data").mkdir(parents=True)
    assert networks_with_files(tmp_path, ["no such user"]) == ("shop",)

    entry = pwd.struct_passwd(("ann", "", os.getuid(), 0, "", str(tmp_path / "home"), ""))
    monkeypatch.setattr(pwd, "getpwnam", lambda _name: entry)
    assert networks_with_files(tmp_path, ["ann"]) == ("own", "shop")
