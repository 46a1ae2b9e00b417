"""An incident report has what is needed to find the cause, and no secret from any place."""

import json
import zipfile
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import load
from flowctl.errors import BrokerUnavailable, Denied, InvalidInput, Refused
from flowctl.features.reports.services import incident_reports, opened_reports
from flowctl.features.reports.services.incident_reports import ReportRequest
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.services.access import contexts, secret_values
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.screen import Home, home, shop

SECRETS = {
    place: f"{place}-7f3a9c"
    for place in (
        "environment", "url", "adaptor", "context", "variable", "earlier", "code", "git", "secret",
        "schedule", "input", "result", "failed", "printed", "bearer",
        "quoted",
    )
}  # fmt: skip
PAYLOADS = {"schedule", "input", "failed", "printed"}
ENVIRON = {
    "DB_PASSWORD": SECRETS["environment"],
    "MAIL": f"smtp://me:{SECRETS['url']}@mail.example/",
}
LOG = """\
{{"at": "{at}", "level": "error", "message": "refund failed for {failed}"}}
{{"at": "{at}", "level": "info", "message": "using {environment} {url} {context} {variable} {secret}"}}
{{"at": "{at}", "level": "info", "message": "connecting to amqp://me:{adaptor}@mq/, token={git}"}}
Authorization: Bearer {bearer}
{{"at": "{at}", "level": "info", "message": "answer {{\\"api_key\\": \\"{quoted}\\"}} for \\"{failed}\\""}}
{{"at": "{at}", "level": "info", "stream": "stdout", "socket": "mail.do", "call": "c1", "message": "{printed}"}}
{{"at": "{at}", "level": "info", "stream": "warning", "message": "logged {printed}"}}
"""


def recipe(pin: str) -> dict[str, object]:
    values = shop()
    values["processors"]["mail"] |= {
        "env": {"PIN": pin, "STEP": {"secret": "step"}},
        "source": {"code": f"API_KEY = '{SECRETS['code']}'\ndef do(x): return x"},
    }
    payload = {"card": SECRETS["schedule"]}
    values["processors"]["parse"]["sockets"] = {
        "do": {"task": "do", "every": "1h", "payload": payload}
    }
    return values


def fail(made: Home) -> None:
    """Record a call that succeeded, and one whose error message contains its input."""
    failed = SECRETS["failed"]
    given = StoredInput(json.dumps({"card": failed}), "application/json")
    failure = Failure(
        type="ValueError", message=f"bad card {failed}", input={"card": failed},
        traceback=f"Traceback\n  File 'shop.py', line 7, in refund\nValueError: bad card {failed}",
    )  # fmt: skip
    good = stores.finished_commit(
        "c1", result=SECRETS["result"].encode(), socket="mail.do", output=SECRETS["printed"]
    )
    good.given = StoredInput(json.dumps(SECRETS["input"]), "application/json")
    bad = stores.finished_commit(
        "c2", result=None, socket="mail.do", status=CallStatus.FAILED, failure=failure
    )
    bad.given = given
    made.control.store.traffic.recorder.commit([good, bad])


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Home]:
    """A cluster with secrets in all places."""
    with home(tmp_path / "home") as made:
        control = made.control.for_user(
            "cli", f"flowctl update mail --env PIN={SECRETS['earlier']}"
        )
        user = Home(made.folder, control, made.clock)
        user.apply(recipe(SECRETS["earlier"]))
        user.apply(recipe(SECRETS["variable"]))
        secret_values.set_value(control, "shop/step", SECRETS["secret"])
        contexts.add(
            made.settings,
            Context(
                "prod", state=f"postgresql://me:{SECRETS['context']}@db/x", broker="amqp://mq/"
            ),
        )
        stores.beat(control.store, "h1")
        fail(made)
        text = LOG.format(at=made.clock.now().isoformat(), **SECRETS)
        (made.settings.paths.logs / "agentd-h1.log").write_text(text)
        adaptor = f"amqp://me:{SECRETS['adaptor']}@mq/"
        settings = replace(control.settings, adaptors=(adaptor,))
        yield Home(made.folder, replace(control, settings=settings), made.clock)


def write_report(
    control: Control, file: Path, *, payloads: bool = False
) -> tuple[dict[str, str], list[str]]:
    """Write a report; return its members, and what is missing."""
    request = ReportRequest(
        since=control.clock.now() - timedelta(hours=1), payloads=payloads, environ=ENVIRON
    )
    missing = incident_reports.write(control, file, request)
    with zipfile.ZipFile(file) as archive:
        assert archive.testzip() is None
        return {name: archive.read(name).decode() for name in archive.namelist()}, missing


def leaked_places(members: dict[str, str]) -> set[str]:
    """Return the places whose secret is in a report, in any case."""
    text = "\n".join([*members, *members.values()]).lower()
    return {place for place, secret in SECRETS.items() if secret in text}


@pytest.mark.slow
def test_a_report_contains_no_secret_and_no_payload(cluster: Home, tmp_path: Path) -> None:
    members, missing = write_report(cluster.control, tmp_path / "report.zip")
    assert leaked_places(members) == set()
    assert missing == []
    assert "ValueError" in members["state.dump"]
    assert "line 7, in refund" in members["state.dump"]
    assert '"refund failed for ***"' in members["logs/agentd-h1.log"]
    assert "PIN: '***'" in members["recipes/shop.yaml"]
    assert "secret: step" in members["recipes/shop.yaml"]
    assert "mail" in members["graphs/shop.txt"]
    assert json.loads(members["status.json"])["failed calls"] == 1
    about = json.loads(members["about.json"])
    assert about["settings"]["adaptors"] == "('amqp://me:***@mq/',)"
    assert about["packages"]["msgspec"]


@pytest.mark.slow
def test_payloads_are_included_on_request(cluster: Home, tmp_path: Path) -> None:
    members, _ = write_report(cluster.control, tmp_path / "report.zip", payloads=True)
    assert leaked_places(members) == PAYLOADS


@pytest.mark.slow
def test_a_report_opens_as_the_cluster_was(cluster: Home, tmp_path: Path) -> None:
    write_report(cluster.control, tmp_path / "report.zip")
    with opened_reports.open_report(
        load({"FLOWCTL_HOME": str(tmp_path)}), tmp_path / "report.zip"
    ) as report:
        with report.control() as control:
            assert control.clock.now() == cluster.clock.now()
            assert [agent.name for agent in control.store.fleet.agents()] == ["h1"]
            rows = queues.list_with_orphans(control)
            assert {row.name for row in rows} >= {"shop.mail.do", "shop.parse.do"}
            with pytest.raises(Denied, match=r"read-only .set by the report"):
                control.may_write()
            with pytest.raises(Refused, match="a report contains no messages"):
                queues.peek(control, "shop.mail.do")
        folder = report.folder
    assert not folder.exists()


@pytest.mark.slow
def test_without_the_broker_the_rest_is_reported(cluster: Home, tmp_path: Path) -> None:
    def away() -> None:
        raise BrokerUnavailable("mq does not respond")

    control = replace(cluster.control, lazy_broker=LazyBroker(away))  # type: ignore[arg-type]
    members, missing = write_report(control, tmp_path / "report.zip")
    assert missing == ["depths of the queues: mq does not respond"]
    assert json.loads(members["about.json"])["missing"] == missing
    assert "mq does not respond" in members["doctor.json"]
    assert {"state.dump", "status.json", "recipes/shop.yaml"} <= members.keys()


@pytest.mark.slow
def test_without_the_database_the_rest_is_reported(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path / "home")})
    settings.paths.make()
    with open_control(settings) as control:  # its tables do not exist
        at = control.clock.now().isoformat()
        (settings.paths.logs / "agentd-h1.log").write_text(LOG.format(at=at, **SECRETS))
        members, (missing,) = write_report(control, tmp_path / "report.zip")
    assert missing.startswith("state of the cluster: schema 0, this flowctl needs")
    assert members.keys() == {"doctor.json", "logs/agentd-h1.log", "about.json"}
    assert not leaked_places(members) & {
        "environment",
        "url",
        "adaptor",
        "git",
        "bearer",
        "printed",
    }
    with (
        opened_reports.open_report(settings, tmp_path / "report.zip") as report,
        report.control() as control,
    ):
        assert control.store.flows.networks() == []


def test_another_archive_is_refused(tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "report.zip", "w") as archive:
        archive.writestr("state.dump", "")
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    with (
        pytest.raises(InvalidInput, match=r"is not a report of flowctl: no about.json"),
        opened_reports.open_report(settings, tmp_path / "report.zip"),
    ):
        pass
