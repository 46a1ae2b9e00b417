"""What `cancel --tag` promises to spare is spared, in each shape of a run that serves several tenants."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from flowctl import App, Composition, Failure, LocalFlow, parallel
from flowctl.cli.frame.session import Session
from flowctl.errors import Refused
from flowctl.services.repairs import failed_calls, retry_checks, retrying
from flowctl.services.runs import tagged_cancellations
from tests.support.advice import run_command

app = App("billing")
TENANTS = ["a", "b", "c"]
CHARGED: list[str] = []
BROKEN: set[str] = set()


@app.task
def charge(tenant: str) -> str:
    if tenant in BROKEN:
        raise ValueError(tenant)
    CHARGED.append(tenant)
    return tenant


@app.task(tags={"tenant": "tenant"})
def bill(tenant: str) -> Composition[str]:
    return charge.s(tenant) if tenant in BROKEN else charge.options(delay="1h").s(tenant)


@app.task(tags={"tenant": "tenant"})
def refer(tenant: str) -> Composition[str]:
    """Bill a tenant, and send the bills of all others."""
    for other in sorted(set(TENANTS) - {tenant}):
        bill.send(other)
    return charge.options(delay="1h").s(tenant)


@app.task
def wrap(tenant: str) -> Composition[str]:
    return bill.s(tenant) | note


@app.task
def group(tenants: list[str]) -> Composition[Any]:
    return bill.map(tenants)


@app.task
def note(result: Any) -> Any:
    return result


@app.task
def recover(failure: Failure) -> str:
    return failure.type


def _send_each(task: Any) -> Composition[str]:
    for tenant in TENANTS:
        task.send(tenant)
    return note.s("sent")


SHAPES: dict[str, tuple[Callable[[], Any], bool]] = {
    "sends": (lambda: _send_each(bill), True),
    "sent compositions": (lambda: _send_each(wrap), True),
    "sent by the tenant": (lambda: refer.s("b"), False),
    "map": (lambda: bill.map(TENANTS) | note, False),
    "map that keeps": (lambda: bill.map(TENANTS, on_failure="keep") | note, True),
    "map of compositions": (lambda: wrap.map(TENANTS), False),
    "map of compositions that omits": (lambda: wrap.map(TENANTS, on_failure="omit"), True),
    "parallel": (lambda: parallel(*map(bill.s, TENANTS)), False),
    "caught map": (lambda: bill.map(TENANTS).catch(recover), False),
    "caught branches": (lambda: parallel(*(bill.s(t).catch(recover) for t in TENANTS)), True),
    "shared group": (lambda: group.map([["a", "b"], ["c"]], on_failure="keep"), False),
    "own group": (lambda: group.map([["b"], ["a", "c"]], on_failure="keep"), True),
}
"""Each with whether the tenant `b` can be cancelled alone."""


@app.task
def monthly(shape: str) -> Composition[Any]:
    return SHAPES[shape][0]()


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    CHARGED.clear()
    BROKEN.clear()
    with LocalFlow() as opened:
        opened.load(app)
        yield opened
        opened.failures()


def question(flow: LocalFlow) -> str:
    """Return what `cancel --tag` asks."""

    def decline(_session: Session, text: str, **_: bool) -> None:
        raise Refused(text)

    return run_command(flow._control, ["cancel", "--tag", "tenant=b"], confirm=decline)[1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "broken"),
    [
        *((shape, "") for shape in SHAPES),
        *((shape, broken) for shape in ("sends", "map") for broken in ("b", "ac", "abc")),
    ],
)
def test_other_tenants_are_spared_if_that_is_promised(
    flow: LocalFlow, shape: str, broken: str
) -> None:
    BROKEN.update(broken)
    monthly.send(shape)
    flow.failures()
    control = flow._control
    prompt = question(flow)
    assert "also ends tenant=a, tenant=c" in prompt
    code, output = run_command(control, ["cancel", "--tag", "tenant=b", "--only-tagged"])
    BROKEN.clear()
    flow.advance("1m")
    retrying.retry(
        control,
        retry_checks.retriable(control, failed_calls.failures(control, failed_calls.Choice()))[0],
    )
    flow.advance("2h")
    # The calls that a tagged call has sent are cancelled as tagged ones.
    if "spares" in prompt or ("continues" in output and shape != "sent by the tenant"):
        assert (code, sorted(CHARGED)) == (0, ["a", "c"])
    if code:
        assert sorted(CHARGED) == TENANTS
    # Where all have failed, no step is left that could be cancelled.
    assert ("spares" in prompt) == (SHAPES[shape][1] or broken == "abc")


@pytest.mark.slow
def test_python_advises_only_what_would_be_accepted(flow: LocalFlow) -> None:
    monthly.send("map")
    with pytest.raises(Refused, match="also end tenant=a, tenant=c") as whole:
        tagged_cancellations.cancel(flow._control, ("tenant=b",))
    assert whole.value.remedy == "set `force` to cancel the whole runs"
    with pytest.raises(Refused, match=r"nothing was cancelled: .* 2 other steps") as tagged:
        tagged_cancellations.cancel(flow._control, ("tenant=b",), only_tagged=True)
    assert "flowctl cancel --run" in tagged.value.remedy
