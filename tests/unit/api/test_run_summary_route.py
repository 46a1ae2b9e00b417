"""`GET /v1/runs/ID/summary`, and the tokens that may read it."""

from collections.abc import Iterator

import pytest
from starlette.testclient import TestClient

from flowctl import LocalFlow
from flowctl.api.access import Limits
from flowctl.api.application import application
from flowctl.api.fixed_operations import fixed_operations
from flowctl.model.cluster.access import Role
from flowctl.model.ids import new_id
from flowctl.services.access import tokens
from flowctl.services.calls.known_access import KnownAccess
from tests.apps.scoped_app import PLANS, entry, review, work


@pytest.fixture
def local_flow() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        yield opened


@pytest.mark.slow
def test_tokens_read_the_summaries_of_their_runs(local_flow: LocalFlow) -> None:
    def get(run_id: str, secret: str) -> tuple[int, dict]:
        headers = {"Authorization": f"Bearer {secret}"}
        response = client.get(f"/v1/runs/{run_id}/summary", headers=headers)
        return response.status_code, response.json()

    PLANS["reviewed"] = lambda: work.map(["a", "b"]) | review.map(["c"])
    own = entry.send("reviewed")
    foreign = work.send("d")
    control = local_flow._control.for_user("cli")
    _, viewer = tokens.add(control, "viewer", Role.VIEWER, ["scopes"])
    _, caller = tokens.add(control, "caller", Role.CALLER, sockets=["scopes/tasks.entry"])
    _, metrics = tokens.add(control, "metrics", Role.METRICS)
    client = TestClient(application(local_flow._session, Limits(), KnownAccess())[0])

    status, summary = get(own.id, viewer)
    assert (status, summary["status"], summary["waiting"]) == (200, "approval", {"approval": 1})
    assert summary["parts"] == {
        "approvals.review": {"done": 0, "total": 1, "failed": 0},
        "tasks.work": {"done": 2, "total": 2, "failed": 0},
    }
    described = fixed_operations()["/v1/runs/{id}/summary"]["get"]["responses"]["200"]
    assert described["content"]["application/json"]["schema"]["required"] == [*summary]
    assert get(own.id, caller)[0] == 404, "another sender's call"
    headers = {"Authorization": f"Bearer {caller}", "Prefer": "respond-async"}
    sent = client.post("/v1/networks/scopes/sockets/tasks.entry", json="reviewed", headers=headers)
    local_flow.advance("1s")
    assert get(sent.headers["Flowctl-Call"], caller)[1]["parts"] == summary["parts"]
    assert get(foreign.id, caller)[0] == get(own.id, metrics)[0] == 403
    assert get(new_id(), viewer)[0] == get(own.id[:12], viewer)[0] == 404
    delayed = entry.options(delay="1h").send("reviewed")
    assert get(delayed.id, caller)[1]["status"] == "delayed"
