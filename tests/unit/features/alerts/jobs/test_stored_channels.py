"""Channels that the cluster stores, and the report of an outage of the database."""

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import InvalidInput, Refused, StateUnavailable
from flowctl.features.alerts.jobs.database_watch import TURN, DatabaseWatch
from flowctl.features.alerts.rules.channel_findings import check_channels
from flowctl.features.alerts.services import alerts, stored_channels
from flowctl.model.cluster.findings import Severity
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.output.presenters import kinds
from flowctl.services.access import secret_values
from flowctl.services.control import Control
from flowctl.state.backends.postgres import PostgresDriver
from tests.support.web_server import WebServer, reply, web_server
from tests.unit.features.alerts.jobs.test_alert_channels import (
    OK,
    SECRET,
    Leader,
    alert,
    slack,
    texts,
    titles,
)

BEGAN = "CRITICAL: database-down began: database"
ENDED = "database-down ended: database"


@pytest.fixture
def chat() -> Iterator[WebServer]:
    with web_server(OK) as server:
        yield server


def with_settings(control: Control, **settings: object) -> Control:
    return dataclasses.replace(control, settings=dataclasses.replace(control.settings, **settings))


class Scheduler:
    """The watch of a new process, with its heartbeat."""

    def __init__(self, control: Control, name: str, *, is_beside_database: bool = False) -> None:
        self.control = control
        self.name = name
        self.watch = DatabaseWatch(control, name, f"{name}#1")
        self.watch._is_beside_database = is_beside_database

    def beat(self) -> Scheduler:
        with self.watch.attempt():
            own = {"holder": f"{self.name}#1", "name": self.name, "hostname": self.name}
            beat = SchedulerBeat(**own, pid=7, release="0.7.0", alerting=self.watch.read())
            self.control.store.schedulers.beat(beat, 86_400)
        self.watch.report()
        return self

    def fail(self) -> Scheduler:
        with suppress(StateUnavailable), self.watch.attempt():
            raise StateUnavailable("connection refused")
        self.watch.report()
        return self


def fail_for(seconds: float, *schedulers: Scheduler) -> None:
    for scheduler in schedulers:
        scheduler.fail()
    schedulers[0].control.clock.pass_(seconds)
    for scheduler in schedulers:
        scheduler.fail()


def findings(control: Control) -> list[tuple[Severity, str]]:
    stored = control.store.alerts.channels()
    results = check_channels(stored, control.store.schedulers.schedulers(), is_production=True)
    return [(finding.severity, finding.text) for finding in results]


def test_a_leader_follows_the_stored_channels(control: Control, chat: WebServer) -> None:
    leader = Leader(control).turn()
    control.store.alerts.change([alert("a")], [])
    stored_channels.set_channel(control, "chat", f" {slack(chat)}\r\n")
    leader.adaptors.read_channels()
    leader.turn()
    stored_channels.set_channel(control, "chat", slack(chat, "name=shop"))
    leader.adaptors.read_channels()
    control.store.alerts.change([alert("b")], [])
    leader.turn()
    stored_channels.delete(control, "chat")
    leader.adaptors.read_channels()
    control.store.alerts.change([alert("c")], [])
    leader.turn(600)
    assert titles(chat) == ["no-worker began: shop/a", "[shop] no-worker began: shop/b"]


def test_a_channel_is_shown_without_its_secret(control: Control, chat: WebServer) -> None:
    channel = stored_channels.set_channel(control, "chat", slack(chat))
    shown = repr((kinds.page(control, "channel"), kinds.sheet(control, "channel", "chat")))
    assert channel.address in shown
    assert SECRET not in shown
    assert channel.encrypted not in shown


def test_a_new_encrypted_url_alone_does_not_redirect_alerts(
    control: Control, chat: WebServer
) -> None:
    channel = stored_channels.set_channel(control, "chat", "socket:shop/pager.notify")
    other = stored_channels.set_channel(control, "chat", slack(chat))
    control.store.alerts.save_channel(replace(channel, encrypted=other.encrypted))
    assert Scheduler(control, "s1").watch.read().faults == (
        "chat: its encrypted URL was replaced; set it again",
    )


def test_a_channel_that_is_also_in_the_settings_gets_one_message(
    control: Control, chat: WebServer
) -> None:
    stored_channels.set_channel(control, "chat", slack(chat))
    control.store.alerts.change([alert()], [])
    leader = Leader(control, slack(chat, "wait=1s")).turn().turn(600)
    assert [adaptor.place for adaptor in leader.adaptors.channels()] == ["chat"]
    assert len(chat.requests) == 1
    with pytest.raises(Refused, match="channel chat already"):
        stored_channels.set_channel(control, "again", slack(chat, "every=5m"))


def test_no_file_contains_the_url(control: Control, chat: WebServer, tmp_path: Path) -> None:
    user = control.for_user("cli")
    stored_channels.set_channel(user, "chat", slack(chat, "severity=critical"))
    stored_channels.set_channel(user, "mail", "smtp://me:hunter2@127.0.0.1?to=ana@test")
    Scheduler(control, "s1").beat()
    assert [channel.address for channel in stored_channels.list_channels(control)] == [
        f"slack+{chat.url}/***#severity=critical",
        "smtp://127.0.0.1?to=ana@test",
    ]
    contents = {file.name: file.read_bytes() for file in tmp_path.rglob("*") if file.is_file()}
    assert b'"mail"' in contents["alerts-s1.json"]
    assert any(b"channel mail set to smtp:" in content for content in contents.values())
    assert [name for name, content in contents.items() if b"hunter2" in content] == []


@pytest.mark.parametrize(
    ("name", "url", "cause"),
    [
        ("chat", "", "one URL"),
        ("chat", f"slack+https://a/{SECRET}\nslack+https://b/x", "one URL"),
        ("chat", f"https://hooks.example/{SECRET}", "unknown kind"),
        ("chat", f"slack+https://hooks.example/{SECRET}#severity=high", "invalid severity"),
        ("mail", "smtp://me:hunter2@mail.example", "missing recipient"),
        ("mail", "smtp://me:hunter2#3@mail.example?to=a@b", "in a password"),
        (f"slack+https://hooks.example/{SECRET}", "socket:a/b", "invalid name"),
    ],
)
def test_bad_input_changes_nothing(control: Control, name: str, url: str, cause: str) -> None:
    with pytest.raises(InvalidInput, match=cause) as raised:
        stored_channels.set_channel(control, name, url)
    assert "hunter2" not in f"{raised.value} {raised.value.remedy}"
    assert stored_channels.list_channels(control) == []


def test_a_missing_key_is_reported_until_it_arrives(
    control: Control, chat: WebServer, tmp_path: Path
) -> None:
    stored_channels.set_channel(control, "chat", slack(chat))
    control.clock.pass_(1)
    key = secret_values.new_key(control)
    secret_values.reencrypt(control)
    other = with_settings(control, secret_keys=tmp_path / "other.keys")
    control.store.alerts.change([alert()], [])
    leader = Leader(other).turn()
    standby = Scheduler(other, "s2").beat()
    fault = f"{tmp_path}/other.keys lacks the key {key.id}"
    assert leader.test() == fault
    assert [text for _, text in findings(control)] == [
        f"scheduler s2 cannot use the channel chat: {fault}",
    ]
    newest = control.settings.secret_keys.read_text().split()[-1]
    other.settings.secret_keys.write_text(newest)
    leader.turn(10)
    standby.beat()
    control.clock.pass_(86_400)
    assert titles(chat) == ["no-worker began: shop/parse"]
    assert findings(control) == [(Severity.OK, "channels: chat")]


def test_doctor_names_schedulers_without_a_channel(control: Control, chat: WebServer) -> None:
    Scheduler(control, "s1").beat()
    assert findings(control) == [(Severity.NOTICE, "no channel, so alerts reach nobody")]
    Scheduler(with_settings(control, adaptors=(slack(chat),)), "s2").beat()
    assert findings(control) == [(Severity.NOTICE, "only some schedulers have a channel, not s1")]


def test_doctor_counts_no_watchdog_as_a_channel(control: Control, chat: WebServer) -> None:
    stored_channels.set_channel(control, "monitor", slack(chat).replace("slack+", "watchdog+"))
    Scheduler(control, "s1").beat()
    assert findings(control) == [(Severity.NOTICE, "no channel, so alerts reach nobody")]


def start_three(control: Control, chat: WebServer) -> list[Scheduler]:
    stored_channels.set_channel(control, "chat", slack(chat))
    beside = Scheduler(control, "h1", is_beside_database=True)
    schedulers = [beside, Scheduler(control, "h2"), Scheduler(control, "h3")]
    for scheduler in schedulers * 2:
        scheduler.beat()
    return schedulers


def test_schedulers_take_turns_and_report_the_end_once(control: Control, chat: WebServer) -> None:
    schedulers = start_three(control, chat)
    fail_for(59, *schedulers)
    assert titles(chat) == []
    fail_for(2, *schedulers)
    fail_for(scaled(TURN) - 5, *schedulers)
    assert titles(chat) == [BEGAN]
    assert "scheduler h2 cannot use the database: connection refused" in texts(chat)[0]
    fail_for(86_400, *schedulers)
    for scheduler in schedulers * 2:
        scheduler.beat()
    assert titles(chat) == [BEGAN, BEGAN, BEGAN, ENDED]
    fail_for(61, *schedulers)
    for scheduler in schedulers:
        scheduler.beat()
    assert titles(chat)[4:] == [BEGAN, ENDED]


@pytest.mark.parametrize("standbys", [1, 2])
def test_the_report_has_the_forced_failover_if_a_majority_lacks_a_primary(
    control: Control, chat: WebServer, standbys: int
) -> None:
    reasons = ["session is read-only"] * standbys + ["timeout expired"] * (3 - standbys)
    attempts = [
        f'connection to server at "127.0.0.1", port {port} failed: {reason}'
        for port, reason in enumerate(reasons, 1)
    ]
    driver = PostgresDriver("postgresql://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3/flowctl")
    error = driver.understand(driver.errors("\n".join(attempts))).error
    _, scheduler, _ = start_three(control, chat)
    for seconds in (0, 61):
        control.clock.pass_(seconds)
        with suppress(StateUnavailable), scheduler.watch.attempt():
            raise error
        scheduler.watch.report()
    (text,) = texts(chat)
    parts = ("config.yml failover flowctl", "Risk: the last commits are lost")
    assert [part in text for part in parts] == [standbys == 2] * 2


def test_a_restarted_scheduler_reports_and_repeats_nothing(
    control: Control, chat: WebServer
) -> None:
    start_three(control, chat)
    for _ in range(2):
        fail_for(61, Scheduler(control, "h2"))
        assert titles(chat) == [BEGAN]
    Scheduler(control, "h2").beat()
    assert titles(chat) == [BEGAN, ENDED]


def test_channels_of_another_database_are_not_used(control: Control, chat: WebServer) -> None:
    start_three(control, chat)
    fail_for(61, Scheduler(with_settings(control, state="sqlite:////other.db"), "h2"))
    assert titles(chat) == []


def test_a_database_that_hangs_is_reported_by_the_custom_rule(
    control: Control, chat: WebServer
) -> None:
    alerts.write(control, '[database-down]\nabove = "20s"\nseverity = "warning"')
    scheduler = Scheduler(with_settings(control, adaptors=(slack(chat),)), "s1").beat()
    with scheduler.watch.attempt():
        control.clock.pass_(21)
        scheduler.watch.report()
    assert titles(chat) == ["database-down began: database"]
    assert "it does not respond" in texts(chat)[0]


def test_a_channel_that_missed_the_begin_gets_it_with_the_end(control: Control) -> None:
    with web_server(reply(404, b"no_service"), OK) as chat:
        scheduler = start_three(control, chat)[1]
        fail_for(61, scheduler)
        scheduler.beat()
        control.clock.pass_(30)
        scheduler.beat().beat()
    assert titles(chat) == [BEGAN, "database-down began and ended: database"]
