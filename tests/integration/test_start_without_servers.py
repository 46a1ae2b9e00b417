"""The daemons start while the servers are down, tell systemd so, and work once they are back."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.features.alerts.services import alerts, stored_channels
from flowctl.services.access import secret_values
from flowctl.services.cluster import fleet
from flowctl.services.control import open_control
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.cluster import TIMEOUT, until
from tests.support.web_server import web_server
from tests.unit.features.alerts.jobs.test_alert_channels import OK, slack, texts


@contextmanager
def service(home: Path, variables: dict[str, str], module: str, *words: str) -> Iterator[Path]:
    """Start a daemon as systemd does, wait until it reports to be ready, and yield its log."""
    log = home / f"{module}.out"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, log.open("wb") as stream:
        manager.bind("")
        manager.settimeout(TIMEOUT)
        address = "@" + manager.getsockname()[1:].decode()
        environment = {**os.environ, **variables, "NOTIFY_SOCKET": address}
        command = [sys.executable, "-m", module, *words]
        with subprocess.Popen(command, env=environment, stderr=stream) as process:
            try:
                while b"READY=1" not in manager.recv(4096):
                    pass
                manager.close()
                yield log
                assert process.poll() is None
            finally:
                process.kill()


@pytest.mark.slow("outages")
def test_daemons_wait_for_the_servers_and_the_scheduler_reports_both(tmp_path: Path) -> None:
    with ExitStack() as stack:
        chat = stack.enter_context(web_server(OK))
        database = stack.enter_context(closing(PostgresServer()))
        database.start()
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        variables = {
            "FLOWCTL_HOME": str(tmp_path),
            "FLOWCTL_STATE": database.database(),
            "FLOWCTL_BROKER": f"amqp://127.0.0.1:{closed.getsockname()[1]}/",
            "FLOWCTL_TIME_SCALE": "0.2",
        }
        settings = load(variables)
        settings.paths.make()
        control = stack.enter_context(open_control(settings, name="test"))
        control.store.migrate()
        stores.apply(control.store, stores.shop())
        secret_values.new_key(control)
        stored_channels.set_channel(control, "chat", slack(chat, "wait=0s&every=0s"))
        alerts.write(control, "[database-down]\nabove = 1\n")

        def has_message(words: str) -> bool:
            return any(words in text for text in texts(chat))

        with service(tmp_path, variables, "schedulerd"):
            until(lambda: has_message("the broker accepts no messages"), "the broker is reported")
            until(lambda: list(settings.paths.data.glob("alerts-*.json")), "the channel is saved")
        database.crash()

        stack.enter_context(service(tmp_path, variables, "schedulerd"))
        stack.enter_context(service(tmp_path, variables, "agentd", "--slots", "1"))
        api = stack.enter_context(service(tmp_path, variables, "flowctl", "serve", "--port", "0"))
        until(lambda: has_message("database-down began"), "the database is reported")
        assert "serving" not in api.read_text()

        database.start()
        until(lambda: "serving" in api.read_text(), "the API serves")
        until(lambda: fleet.agents(control), "the agent has a heartbeat")
