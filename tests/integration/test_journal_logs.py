"""`flowctl logs` shows the logs of daemons whose stderr is a socket of the journal, as under systemd."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, until


@pytest.mark.parametrize("daemon", ["agentd", "schedulerd"])
@pytest.mark.parametrize("is_journal", [True, False], ids=["journal", "inherited-variable"])
def test_daemon_copies_journal_output_to_a_file(
    daemon: str, is_journal: bool, tmp_path: Path
) -> None:
    cluster = Cluster(tmp_path)
    cluster.flowctl("db", "migrate")
    journal, stderr = socket.socketpair()
    stream = os.fstat((stderr if is_journal else journal).fileno())
    env = cluster.env | {"JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}"}
    words = [sys.executable, "-m", daemon]
    with journal, stderr, subprocess.Popen(words, env=env, stderr=stderr.fileno()) as process:
        try:
            journal.settimeout(60)
            assert journal.recv(4096).startswith(b"<6>" if is_journal else b'{"at": ')
            if is_journal:  # the file gets each line after the journal
                until(lambda: cluster.flowctl("logs", daemon), "the line in the file")
        finally:
            process.terminate()
        until(lambda: process.poll() is not None, "the daemon ends")
    assert (daemon in cluster.flowctl("logs", daemon)) == is_journal
