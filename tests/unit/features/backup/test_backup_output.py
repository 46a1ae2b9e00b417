"""A backup appears under its name when it is complete, whatever else happens to that name."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, Refused
from flowctl.features.backup.commands.backup import _output

WRITING = """
import sys, time
from flowctl.__main__ import main
from flowctl.features.backup.services import backups

def write(*_arguments, credentials):
    print("writing", flush=True)
    for _ in range(3000):  # Python handles a signal that just precedes a sleep only after it
        time.sleep(0.1)

backups.write = write
sys.argv = ["flowctl", "backup", sys.argv[1]]
main()
"""


def test_a_refused_backup_leaves_the_one_that_is_written_to_the_same_file(tmp_path: Path) -> None:
    file = tmp_path / "flowctl.backup"
    with _output(str(file)) as stream:
        with pytest.raises(Refused), _output(str(file)):
            raise Refused("ana is making a backup")
        stream.write(b"complete")
        assert not file.exists()
    assert file.read_bytes() == b"complete"
    assert file.stat().st_mode & 0o777 == 0o600
    assert list(tmp_path.iterdir()) == [file]


def test_only_regular_files_are_replaced(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    for place in (pipe, tmp_path):
        with pytest.raises(InvalidInput, match="not a regular file"), _output(str(place)):
            pytest.fail("it was opened")
    assert pipe.is_fifo()


@pytest.mark.slow
def test_a_terminated_backup_leaves_no_file(tmp_path: Path) -> None:
    home, folder = tmp_path / "home", tmp_path / "backups"
    folder.mkdir()
    with subprocess.Popen(
        [sys.executable, "-c", WRITING, str(folder / "flowctl.backup")],
        env=os.environ | {"FLOWCTL_HOME": str(home)},
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "writing\n"
        assert len(list(folder.iterdir())) == 1
        process.terminate()
    assert process.returncode
    assert list(folder.iterdir()) == []
