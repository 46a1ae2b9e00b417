"""Alerts of a running cluster reach a mailbox, a chat and a socket, also if the scheduler is killed."""

import json
from pathlib import Path

from flowctl.base import exit_codes
from tests.acceptance.network_driver import stage
from tests.servers.postgres import PostgresServer
from tests.servers.smtp import smtp_server
from tests.support.accounts import AccountCluster
from tests.support.cluster import Cluster, until
from tests.support.web_server import reply, web_server

CODE = """
import json, os

def keep(message):
    with open(os.environ["FILE"], "a") as file:
        print(json.dumps(message), file=file)

def fail(message):
    raise LookupError("pager is away")
"""
QUICK = {
    "FLOWCTL_TIME_SCALE": "0.1", "FLOWCTL_LEASE_TTL": "5", "FLOWCTL_LEASE_RENEW": "1",
}  # fmt: skip
OFF = (
    "host-cpu",
    "host-memory",
    "host-disk",
    "host-disk-low",
    "host-silent",
    "no-worker",
    "adaptor-failing",
)
RULES = "".join(f"[{rule}]\nenabled = false\n" for rule in OFF) + "[dead-letters]\n"
SUBJECTS = [
    "[flowctl] test began and ended: flowctl alerts test",
    "[flowctl] dead-letters began: ops.pager.fail.dead",
    "[flowctl] dead-letters ended: ops.pager.fail.dead",
]


def test_alerts_reach_all_channels(tmp_path: Path) -> None:
    file = tmp_path / "received"
    file.touch()

    def received() -> list[list[str]]:
        """Return the subjects in each channel, without the repetitions that a crash may cause."""
        mails = {mail["Message-ID"]: mail["Subject"] for mail in mailbox.mails[:]}
        posts = dict.fromkeys(json.loads(post.body)["text"] for post in chat.requests[:])
        calls = [json.loads(line)["subject"] for line in file.read_text().splitlines()]
        return [[*mails.values()], [text.split("`")[1] for text in posts], calls]

    with smtp_server() as mailbox, web_server(reply(200, b"ok")) as chat:
        urls = [
            f"smtp://127.0.0.1:{mailbox.port}?to=ana@test", f"slack+{chat.url}/hunter2",
            "socket:ops/notify.keep", "socket:ops/pager.fail",
        ]  # fmt: skip
        env = {
            "FLOWCTL_ADAPTORS": " ".join(f"{url}#wait=0&every=0" for url in urls),
            "FLOWCTL_FAILPOINT": f"scheduler.alerted:kill:1:{tmp_path}/killed",
        }
        cluster = Cluster(tmp_path / "home", env=QUICK | env).start()
        try:
            cluster.flowctl("alerts", "set", "-", stdin=RULES + "enabled = false")
            with stage(cluster, "ops") as ops:
                notify = ops.code_processor(CODE, "keep", env={"FILE": str(file)})
                ops.apply({"notify": notify, "pager": ops.code_processor(CODE, "fail")})
                done = cluster.invoke("alerts", "test", "-o", "json")
                assert done.returncode == exit_codes.PARTIAL, done
                errors = [item["error"] for item in json.loads(done.stdout)["items"]]
                assert errors == ["", "", "", "pager.fail failed: LookupError: pager is away"]
                assert "hunter2" not in done.stdout + cluster.flowctl("config", "view")
                # The dead letter of the test message raises an alert, which is not sent to its socket.
                cluster.flowctl("alerts", "set", "-", stdin=RULES + "quiet = 0")
                until(lambda: received() == [SUBJECTS[:2]] * 3, "all channels got the begin")
                until(lambda: cluster.daemons["s1"].starts > 1, "the scheduler was killed")
                assert ops.control.store.traffic.parked.clear("ops.pager.fail.dead") == 1
                until(lambda: received() == [SUBJECTS] * 3, "all channels got the end")
                assert ops.control.store.traffic.parked.clear("ops.pager.fail.dead") == 0
        finally:
            cluster.stop()


def test_schedulers_report_an_outage_of_the_database(
    tmp_path: Path, postgres_server: PostgresServer
) -> None:
    def titles() -> list[str]:
        return [json.loads(post.body)["text"].split("`")[1] for post in chat.requests[:]]

    def turns() -> list[int]:
        """Return the turns that the schedulers have stored for their next start."""
        files = sorted(cluster.settings.paths.data.glob("alerts-*.json"))
        return [json.loads(file.read_text())["known"]["rank"] for file in files]

    state = postgres_server.database()
    cluster = AccountCluster(tmp_path, state=state, agents=0, schedulers=2).start()
    with web_server(reply(200, b"ok")) as chat:
        try:
            assert "no channel" in cluster.invoke("doctor").stdout
            cluster.flowctl("secret", "new-key")
            cluster.flowctl("alerts", "set", "-", stdin='[database-down]\nabove = "3s"')
            cluster.flowctl("alerts", "set-channel", "chat", stdin=f"slack+{chat.url}/hunter2\n")
            cluster.flowctl("alerts", "test", "chat")
            shown = cluster.flowctl("alerts", "channels") + cluster.flowctl("history")
            assert (shown.count("chat") > 1, "hunter2" in shown) == (True, False)
            until(lambda: turns() == [0, 1], "the schedulers know their turns")
            postgres_server.stop()
            try:
                cluster.daemons["s1"].kill()
                until(lambda: len(titles()) > 1, "the restarted scheduler reports the outage")
            finally:
                postgres_server.start()
            until(lambda: len(titles()) > 2, "it reports the end")
        finally:
            cluster.stop()
    assert titles()[1:] == [
        "[flowctl] CRITICAL: database-down began: database",
        "[flowctl] database-down ended: database",
    ]
