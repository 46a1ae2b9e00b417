"""What a sender knows reaches the function: the tags of the run, and the current span."""

import asyncio
from collections.abc import Iterator

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

from flowctl import App, Composition, Context, LocalFlow
from flowctl.base.config.settings import load
from flowctl.model.cluster.access import Role
from flowctl.services.control import Control, LazyBroker
from flowctl.services.records import call_tags
from flowctl.state.store import Store
from tests.apps.scoped_app import local_flow_on
from tests.support import stores
from tests.support.accounts import Team
from tests.support.approvals import request

app = App("documents")
tracer = TracerProvider().get_tracer("documents")
Tags = dict[str, str]


@app.task(context=True)
def look(context: Context, _earlier: object = None) -> Tags:
    return dict(context.tags)


@app.task(context=True, tags={"tenant": "tenant"})
def own(context: Context, tenant: str) -> Tags:
    return dict(context.tags)


@app.task(tags={"tenant": "tenant"})
def ingest(tenant: str) -> Composition[Tags]:
    return look.s() | look


@app.task(context=True, batch={"size": 2, "wait": "1s"}, tags={"tenant": "tenants"})
def together(contexts: list[Context], tenants: list[str]) -> list[Tags]:
    return [dict(context.tags) for context in contexts]


@app.task
def trace_id(_earlier: object = None) -> str:
    with tracer.start_as_current_span("work") as span:
        return f"{span.get_span_context().trace_id:032x}"


@app.task
def trace_state(_earlier: object = None) -> str:
    return trace.get_current_span().get_span_context().trace_state.to_header()


@pytest.fixture
def flow(store: Store, state_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalFlow]:
    with local_flow_on(state_url, monkeypatch) as opened:
        opened.load(app)
        yield opened


def test_a_call_has_the_tags_of_its_sender_and_of_its_input(flow: LocalFlow) -> None:
    assert own.options(tags={"order": 7}).call("acme") == {"tenant": "acme", "order": "7"}
    assert ingest.options(tags={"order": 8}).call("bolt") == {"tenant": "bolt", "order": "8"}
    assert look.call() == look() == {}


def test_each_part_of_a_run_has_its_own_value_of_a_tag(flow: LocalFlow) -> None:
    tenants = ["acme", "bolt", "cord"]
    expected = [{"tenant": tenant, "job": "nightly"} for tenant in tenants]
    for task in (own, ingest, together):
        assert task.map(tenants).options(tags={"job": "nightly"}).call() == expected
    assert own.map(tenants).then(look).call() == {}


def test_runs_continue_the_span_of_their_sender(flow: LocalFlow) -> None:
    with tracer.start_as_current_span("request") as span:
        handles = [
            trace_id.send(),
            asyncio.run(trace_id.asend()),
            *trace_id.send_many([None]),
            (look.s() | trace_id).send(),
        ]
    outside = trace_id.send()
    assert {handle.result() for handle in handles} == {f"{span.get_span_context().trace_id:032x}"}
    assert outside.result() == outside.id


def test_runs_keep_the_tracestate_of_their_sender(flow: LocalFlow) -> None:
    state = trace.TraceState([("ot", "th:8"), ("shop", "1")])
    sender = trace.SpanContext(1, 1, is_remote=True, trace_state=state)
    with trace.use_span(trace.NonRecordingSpan(sender)):
        handles = [trace_state.send(), (look.s() | trace_state).send()]

    assert {handle.result() for handle in handles} == {"ot=th:8,shop=1"}
    assert trace_state.call() == ""


def test_the_account_of_an_agent_reads_the_tags_of_a_call(shared_postgres) -> None:
    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, stores.shop())
        team.add("worker", Role.AGENT)
        rows = [("run", "tenant", "", f"of {id_}", "shop", "review.order", id_) for id_ in "ab"]
        team.owner.tags.add(rows, stores.NOON)
        with team.store("worker") as store:
            control = Control(load({}), store, LazyBroker(pytest.fail))
            tags = call_tags.of_running(control, request("b", run_id="run").record)
        assert [tag.value for tag in tags] == ["of b"]
    finally:
        team.close()
