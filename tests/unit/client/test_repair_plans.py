"""Each repair is planned once, and costs the same few statements for any number of failures."""

from unittest.mock import patch

import pytest

from flowctl import LocalFlow
from flowctl.errors import Refused
from flowctl.services.repairs.failed_calls import Choice
from flowctl.services.repairs.giving_up import GiveUp
from flowctl.services.repairs.plans import carry_out, plan
from flowctl.services.repairs.retry_plans import Retry
from flowctl.state.calls.parked import ParkedMessages
from flowctl.state.db.database import Database
from tests.apps.billing_app import BROKEN, DONE, charge, flow
from tests.support.advice import run_command

__all__ = ["flow"]
pytestmark = pytest.mark.slow

DEAD = "tenants.tasks.charge.dead"
BATCH = ("--tag", "batch=1", "-y")


def fail(flow: LocalFlow, count: int, **tags: object) -> list[str]:
    BROKEN.add("a")
    flow.pause()
    handles = charge.options(tags=tags).send_many(["a"] * count)
    flow.resume()
    return [handle.id for handle in handles]


def letters(flow: LocalFlow) -> list[str]:
    return flow._control.store.traffic.parked.ids(DEAD)


@pytest.mark.parametrize("command", [("errors", "rm"), ("errors", "retry"), ("cancel",)])
def test_further_failures_need_no_further_statements_and_no_read_of_the_broker(
    flow: LocalFlow, command: tuple[str, ...]
) -> None:
    control = flow._control
    bystanders = fail(flow, 1, batch=2)

    def statements(count: int) -> int:
        fail(flow, count, batch=1)
        BROKEN.clear()
        with (
            patch.object(Database, "cursor", autospec=True, side_effect=Database.cursor) as cursor,
            patch.object(control.broker, "browse", side_effect=AssertionError),
            patch.object(control.broker, "peek", side_effect=AssertionError),
        ):
            assert run_command(control, [*command, *BATCH])[0] == 0
        flow.advance("1s")
        assert letters(flow) == bystanders
        return cursor.call_count

    for_few = statements(25)
    assert statements(60) <= for_few + 5
    assert len(DONE) == (85 if "retry" in command else 0)


def test_a_plan_changes_nothing_and_only_one_of_two_plans_takes_effect(flow: LocalFlow) -> None:
    control = flow._control
    ids = fail(flow, 3)
    first, second, removal = (plan(control, kind(Choice())) for kind in (Retry, Retry, GiveUp))
    assert {call.id for call in first.calls} == set(letters(flow)) == set(ids)

    BROKEN.clear()
    progress: list[tuple[int, int]] = []
    assert carry_out(control, first, lambda *counts: progress.append(counts)).count == 3
    assert (carry_out(control, second).count, carry_out(control, removal).count) == (0, 0)

    flow.advance("1s")
    assert (DONE, progress) == (["a"] * 3, [(3, 3)])


def test_a_plan_with_a_refusal_is_not_carried_out(flow: LocalFlow) -> None:
    (failed,) = fail(flow, 1)
    planned = plan(flow._control, Retry(Choice(names=(failed, charge.send("b").id))))
    (refusal,) = planned.refusals

    with pytest.raises(Refused, match="it did not fail") as raised:
        carry_out(flow._control, planned)
    assert (raised.value, letters(flow)) == (refusal, [failed])


def test_a_retry_that_ends_in_its_transaction_leaves_the_failure(flow: LocalFlow) -> None:
    control = flow._control
    ids = fail(flow, 2)
    with (
        patch.object(ParkedMessages, "send", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        carry_out(control, plan(control, Retry(Choice())))
    assert set(letters(flow)) == {call.id for call in flow.failures()} == set(ids)
