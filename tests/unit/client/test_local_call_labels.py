"""What logs and listings say about one call of a run: its tags and its progress."""

import re
from collections.abc import Iterator

import pytest

from flowctl import App, Composition, LocalFlow, parallel
from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import SendOptions
from flowctl.services.logs.logs import Line
from flowctl.services.records import tags
from flowctl.services.records.tagged_lines import with_tags

app = App("labels")


@app.task(tags={"tenant": "tenant"})
def bill(tenant: str) -> str:
    audit.send(tenant)
    return tenant


@app.task
def audit(tenant: str) -> None:
    pass


@app.task
def mail(tenant: str) -> None:
    pass


@app.task
def summarize(results: list[None]) -> None:
    pass


@app.task
def monthly(tenants: list[str]) -> Composition[None]:
    return parallel(*(bill.s(tenant) | mail for tenant in tenants)).then(summarize)


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    with LocalFlow() as local:
        yield local


def labels(flow: LocalFlow, run_id: str) -> dict[str, str]:
    """Return the tags of a log line of each call, by its task and tenant."""
    control = flow._control
    calls = control.store.traffic.calls
    now = control.clock.now()
    lines = []
    for call in calls.run(run_id):
        if given := calls.input(call.id):
            tenant = re.findall(r'"([abc])"', given.body.decode())
            task = call.socket.removeprefix("tasks.")
            text = f"{task} {tenant[0]}" if task in ("bill", "audit", "mail") else task
            lines.append(
                Line(at=now, source=task, level="print", text=text, call_id=call.id, run_id=run_id)
            )
    return {line.text: line.tags for line in with_tags(control, lines)}


@pytest.mark.parametrize("most_shown", [50, 2])
@pytest.mark.slow
def test_a_line_names_only_the_tenant_of_its_call(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, most_shown: int
) -> None:
    monkeypatch.setattr(tags, "MOST_SHOWN", most_shown)
    handle = monthly.options(tags={"year": 2030}).send(list("abc"))
    own = {
        f"{task} {tenant}": f"tenant={tenant} year=2030"
        for task in ("bill", "audit", "mail")
        for tenant in "abc"
    }
    assert labels(flow, handle.id) == own | {"monthly": "year=2030", "summarize": "year=2030"}


def test_a_tag_with_one_value_is_on_all_lines_of_its_run(flow: LocalFlow) -> None:
    assert set(labels(flow, monthly.send(["a"]).id).values()) == {"tenant=a"}


def test_an_empty_key_is_refused(flow: LocalFlow) -> None:
    with pytest.raises(ValueError, match="the key is empty"):
        audit.options(key="")
    with pytest.raises(ValueError, match="the key is empty"):
        audit.s("a").send(key="")
    assert flow.results(audit) == []


def test_a_key_that_is_not_unicode_is_refused(flow: LocalFlow) -> None:
    problem = r"invalid key 'a\\udcff': character 2 is not valid Unicode"
    with pytest.raises(ValueError, match=problem):
        audit.options(key="a\udcff")
    with pytest.raises(InvalidInput, match=problem):
        audit.s("a").send(key="a\udcff")
    with pytest.raises(InvalidInput, match=problem):
        SendOptions(key="a\udcff")
    assert flow.results(audit) == []
