"""Approvals: with real daemons, in a browser, and in a local flow."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl import Flow, LocalFlow
from flowctl.errors import CallFailed, RecipeError, Refused, TimedOut
from flowctl.model.calls.values import MAX_LISTED_INPUT
from tests.support.api import Api
from tests.support.browser import open_page, start_browser
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster
from tests.support.uncompared_sends import send_uncompared

RECIPE = """network: expenses
processors:
  review:
    type: approval
    sockets:
      claim: {timeout: 3d, link: "https://flows.example.org/"}
      hurried: {timeout: 0.5s, retry: 1}
  office:
    env: {LEDGER: "@ledger"}
    source:
      code: |
        import json, os
        def note(kind, value):
            with open(os.environ["LEDGER"], "a") as ledger:
                ledger.write(json.dumps([kind, value]) + "\\n")
            print(value)
            return value
        def pay(value): return note("pay", value)
        def mail(value): return note("mail", value)
        def decline(value): return note("decline", value)
        def escalate(value): return note("escalate", value)
    sockets: {pay: pay, mail: mail, decline: decline, escalate: escalate}
plugs:
  - review.claim -> office.pay
  - {from: review.claim, to: office.mail, on: request}
  - {from: review.hurried, to: office.mail, on: request}
  - {from: review.claim, to: office.decline, on: reject}
  - review.claim !> office.escalate
  - review.hurried !> office.escalate
"""


class Office:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.ledger = cluster, cluster.home / "ledger"
        self.ledger.touch()
        recipe = RECIPE.replace("@ledger", str(self.ledger))
        cluster.flowctl("apply", "-", "-y", "--wait", "--timeout", "3m", stdin=recipe)
        self.api = Api(cluster)

    def noted(self, kind: str, text: str) -> list[Any]:
        *whole, _ = self.ledger.read_text().split("\n")  # the last one may be half written
        lines = [json.loads(line) for line in whole if text in line]
        return [value for found, value in lines if found == kind]

    def wait_for(self, kind: str, text: str) -> Any:
        return until(lambda: self.noted(kind, text), f"{kind} for {text}")[0]

    def submit(self, name: str) -> dict[str, Any]:
        self.cluster.flowctl("send", "review.claim", json.dumps({"for": name}))
        return self.wait_for("mail", name.partition("<")[0])


@pytest.fixture(scope="module", params=BACKENDS)
def office(request, tmp_path_factory) -> Iterator[Office]:
    # The scheduler dies once with the first decision, which then is only in the outbox.
    home = tmp_path_factory.mktemp("approvals")
    env = {
        "FLOWCTL_FAILPOINT": f"approval.released:kill:1:{home}/killed",
        "FLOWCTL_TIME_SCALE": "0.2",
        "FLOWCTL_SWEEP_AFTER": "1",
        "FLOWCTL_LEASE_TTL": "4",
        "FLOWCTL_LEASE_RENEW": "1",
    }
    cluster = start_cluster(request, request.param, home=home, env=env)
    made = Office(cluster)
    yield made
    made.api.stop()


def test_each_decision_moves_its_own_value_once(office: Office) -> None:
    cluster = office.cluster
    train, hotel, dinner = map(office.submit, ("train", "hotel", "dinner"))
    listed = cluster.json("ls", "approvals")["items"]
    assert [item["value"]["for"] for item in listed] == ["train", "hotel", "dinner"]
    cluster.flowctl("approve", hotel["id"][:12], "-m", "within budget")
    cluster.flowctl("reject", train["id"], "-m", "no receipt")
    late = cluster.invoke("reject", hotel["id"])
    assert late.returncode
    assert "within budget" in late.stderr
    assert office.wait_for("pay", "hotel") == {"for": "hotel"}
    assert (cluster.home / "killed").exists()
    rejection = office.wait_for("decline", "train")
    assert (rejection["value"], rejection["comment"]) == ({"for": "train"}, "no receipt")
    (entry,) = (e for e in cluster.json("history")["items"] if e["action"] == "reject")
    assert (entry["who"], entry["comment"]) == (rejection["by"], "no receipt")
    assert [item["id"] for item in cluster.json("ls", "approvals")["items"]] == [dinner["id"]]
    with Flow("expenses", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        with pytest.raises(CallFailed, match="no receipt") as raised:
            flow.handle(train["id"]).result(60)
        assert raised.value.kind == "rejected"
        (waiting,) = flow["review.claim"].approvals()
        waiting.approve()
        assert waiting.handle.result(60) == waiting.value == {"for": "dinner"}
    assert not office.noted("pay", "train")
    assert len(office.noted("pay", "hotel")) == 1


def test_a_repeat_of_a_key_does_not_replace_the_approved_value(office: Office) -> None:
    cluster, text = office.cluster, "x" * (MAX_LISTED_INPUT + 1)

    def send(amount: int) -> None:
        claim = {"for": "cruise", "amount": amount, "text": text}
        with cluster.control() as control:
            send_uncompared(control, "expenses/review.claim", claim, "cruise")

    def queue() -> dict[str, Any]:
        queues = cluster.json("ls", "queues")["items"]
        return next(item for item in queues if item["name"] == "expenses.review.claim")

    send(10)
    request = office.wait_for("mail", "cruise")
    cluster.flowctl("pause", "review", "--wait")
    try:
        send(10_000)  # it is ahead of the released message
        cluster.flowctl("approve", request["id"])
        until(lambda: queue()["ready"] == 2, "the released message")
    finally:
        cluster.flowctl("resume", "review")
    assert office.wait_for("pay", "cruise")["amount"] == 10


def test_a_timeout_requests_again_and_then_fails(office: Office) -> None:
    office.cluster.flowctl("send", "review.hurried", '"taxi"')
    failure = office.wait_for("escalate", "taxi")
    assert (failure["type"], failure["input"], failure["attempt"]) == ("timeout", "taxi", 2)
    until(lambda: len(office.noted("mail", "taxi")) == 2, "both requests")
    assert "outputs: 3" in " ".join(
        office.cluster.flowctl("show", "call", failure["call_id"]).split()
    )
    assert [request["link"] for request in office.noted("mail", "taxi")] == [None, None]


def test_a_token_needs_the_right(office: Office) -> None:
    call, api = office.submit("flight")["id"], office.api
    viewer, approver = (
        office.cluster.flowctl("token", "add", role, "--role", role).strip()
        for role in ("viewer", "approver")
    )
    assert call in api("GET", "/v1/approvals", viewer).text
    place = f"/v1/approvals/{call}/reject"
    assert [api("POST", place, token).status_code for token in ("", viewer)] == [401, 403]
    assert api("POST", place, approver, json={"comment": 1}).status_code == 400
    assert api("POST", place, approver, json={"comment": "too far"}).status_code == 204
    assert [api("POST", place, token).status_code for token in (approver, viewer)] == [409, 403]
    assert office.wait_for("decline", "flight")["by"] == "approver (token)"
    pay = "/v1/networks/expenses/sockets/office.pay"
    assert api("POST", pay, approver, json=1).status_code == 403


def test_a_link_decides_once_and_is_on_no_record(office: Office) -> None:
    request, api = office.submit("parking"), office.api
    place = request["link"].removeprefix("https://flows.example.org")
    assert [api(method, place).status_code for method in ("HEAD", "GET", "POST")] == [200, 200, 400]
    form = {"verdict": "approve", "name": "Ana\x1b[31m"}
    wrong = place[:-1] + ("0" if place[-1] != "0" else "1")
    assert api("POST", wrong, data=form).status_code == 410
    assert [api("POST", place, data=form).status_code for _ in range(2)] == [200, 410]
    office.wait_for("pay", "parking")
    office.cluster.flowctl("wait", f"run/{request['id']}", "--timeout", "2m")
    assert office.cluster.json("history")["items"][0]["who"] == "Ana (link)"
    dump = office.cluster.flowctl("db", "json")
    assert "fca_***" in dump
    assert place[-32:] not in dump


@pytest.mark.slow("browser")
@pytest.mark.parametrize("office", ["embedded"], indirect=True)
def test_a_browser_shows_the_value_as_text_and_decides(office: Office, tmp_path: Path) -> None:
    link = office.submit("ferry<b>")["link"].replace(
        "https://flows.example.org", office.api.address
    )

    async def visit(base: str) -> None:
        async with open_page(base, link) as page:
            await page.until("document.querySelector('pre')?.innerText.includes('ferry<b>')")
            await page.evaluate(
                "document.forms[0].elements.name.value = 'Bo'; document.forms[0].comment.value = 'über';"
                " document.querySelector('[value=reject]').click()"
            )
            await page.until("document.title == 'Rejected'")

    with start_browser(tmp_path) as base:
        asyncio.run(visit(base))
    rejection = office.wait_for("decline", "ferry")
    assert (rejection["by"], rejection["comment"]) == ("Bo (link)", "über")


def test_a_local_flow_follows_the_same_rules(tmp_path: Path) -> None:
    recipe = tmp_path / "expenses.yaml"
    recipe.write_text(RECIPE.replace("@ledger", str(tmp_path / "ledger")))
    with LocalFlow() as local:
        local.load(recipe)
        handles = [local.send("review.claim", name) for name in ("train", "hotel", "dinner")]
        train, hotel, _ = local.approvals("review.claim")
        hotel.approve()
        train.reject("no receipt")
        assert local.results("office.pay") == [handles[1].result()] == ["hotel"]
        assert [found["comment"] for found in local.results("office.decline")] == ["no receipt"]
        with pytest.raises(Refused, match="rejected by"):
            train.approve()
        local.advance("2d")
        assert not local.results("office.escalate")
        local.advance("1d")
        assert [found["input"] for found in local.results("office.escalate")] == ["dinner"]
        assert not local.approvals("review.claim")
        assert len(local.results("office.mail")) == 3
        assert local.results("office.decline")[0]["by"]
        for handle in handles:  # or a wait for the run would end before its last call
            first, *following = handle.trace()
            assert first.outputs == len(following) == 2


@pytest.mark.parametrize("run", [False, True])
def test_a_local_flow_cancels_a_held_call(tmp_path: Path, run: bool) -> None:
    recipe = tmp_path / "expenses.yaml"
    recipe.write_text(RECIPE.replace("@ledger", str(tmp_path / "ledger")))
    with LocalFlow() as local:
        local.load(recipe)
        train, hotel = (local.send("review.claim", name) for name in ("train", "hotel"))
        train.cancel(run=run)
        assert [found.value for found in local.approvals("review.claim")] == ["hotel"]
        assert train.status == "cancelled"
        with pytest.raises(TimedOut, match="waits for a decision"):
            hotel.result("1h")


@pytest.mark.parametrize("office", ["embedded"], indirect=True)
def test_a_job_with_an_undecided_call_is_unfinished(office: Office, tmp_path: Path) -> None:
    recipe = tmp_path / "expenses.yaml"
    text = RECIPE.replace("@ledger", str(tmp_path / "ledger"))
    recipe.write_text(text.replace("timeout: 3d, ", ""))
    ended = office.cluster.invoke("run", str(recipe), "--local", "-i", "review.claim=1")
    assert ended.returncode == 1
    assert "1 call at review.claim without a decision" in ended.stderr
    assert "joins" not in ended.stderr


def test_held_calls_keep_the_type_and_end_with_their_socket(office: Office) -> None:
    cluster, head = office.cluster, "network: desk\nprocessors:\n  sign: "
    approval = head + "{type: approval, sockets: {%s: {}}}"
    cluster.flowctl("apply", "-", "-y", stdin=approval % "paper")
    call = cluster.flowctl("send", "desk/sign.paper", "1").strip()
    until(lambda: call in cluster.flowctl("ls", "approvals", "-o", "json"), "the held call")
    refused = cluster.invoke("apply", "-", "-y", stdin=head + "{type: gate, sockets: {paper: {}}}")
    assert "sign must stay an approval while it holds 1 call" in refused.stderr
    cluster.flowctl("apply", "-", "-y", "--force", stdin=approval % "other")
    until(lambda: "removed" in cluster.invoke("result", call).stderr, "the end of the call")
    cluster.flowctl("delete", "network", "desk", "--purge", "-y")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("timeout: 3d", "batch: {size: 2}", '"batch" does not apply to an approval'),
        ("type: approval", "type: gate", '"link" requires the type approval'),
        ("from: review.hurried", "from: office.pay", "only approvals send requests"),
        ("- review.claim -> office.pay", "- {from: office.pay, to: review.claim, argument: a}", "holds single values"),
    ],
)  # fmt: skip
def test_what_cannot_work_is_refused(tmp_path: Path, old: str, new: str, message: str) -> None:
    (tmp_path / "expenses.yaml").write_text(RECIPE.replace(old, new))
    with pytest.raises(RecipeError) as raised:
        Flow.run_local(tmp_path / "expenses.yaml")
    assert any(message in problem.message for problem in raised.value.problems)
