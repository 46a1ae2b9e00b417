"""Commands on hosts, with a shell of this machine in place of `ssh`."""

import os
import signal
from pathlib import Path
from threading import Thread

import pytest

from flowctl.errors import Refused, Unavailable
from flowctl.features.hosts.services.ssh import Shell, _SshProcess
from tests.support.cluster import TIMEOUT, until


@pytest.mark.slow
def test_command_is_abandoned_while_others_hold_its_output(tmp_path: Path) -> None:
    """With a shared connection, another process of `ssh` has the streams until the command ends."""
    holder = tmp_path / "holder"
    session = _SshProcess(["sh", "-c"])
    session.exec_command(f"sleep 600 & echo $! > {holder}; wait")
    until(lambda: holder.exists() and holder.read_text().endswith("\n"), "the command runs")
    try:
        readers = [
            Thread(target=read, args=(100,), daemon=True)
            for read in (session.recv, session.recv_stderr)
        ]
        for reader in readers:
            reader.start()
        session.close()
        for reader in readers:
            reader.join(TIMEOUT)
        assert not any(reader.is_alive() for reader in readers)
    finally:
        os.kill(int(holder.read_text()), signal.SIGTERM)
        session.recv_exit_status()
        session.close()


def test_a_host_that_allows_one_session_is_not_taken_for_a_lost_connection() -> None:
    def shell(expected: str) -> Shell:
        return Shell(["sh", "-c", f"echo '{expected}' >&2; exit 255"], print)

    limited = shell(
        "mux_client_request_session: session request failed: Session open refused by peer"
    )
    for act in (lambda: limited.run(["true"]), lambda: limited.send(b"", "file")):
        with pytest.raises(Refused, match="two sessions") as refused:
            act()
        assert "MaxSessions" in refused.value.remedy
    with pytest.raises(Unavailable, match="the connection was lost"):
        shell("client_loop: send disconnect: Broken pipe").run(["true"])
