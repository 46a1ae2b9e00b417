"""Local flows treat the failures of every kind of function as executors do."""

import asyncio
import json
from pathlib import Path

import anyio
import pytest

from flowctl import App, CallFailed, Context, Fail, Failure, LocalFlow, Retry
from flowctl.model.calls.error_locations import location_of
from tests.unit.function_kinds import CASES, CODE, FUNCTIONS, is_locked


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the function does not close its file
@pytest.mark.parametrize("kind", FUNCTIONS)
def test_an_exception_decides_the_retry_and_releases_the_locals(kind: str, tmp_path: Path) -> None:
    socket = {"task": "rows", **({"batch": {"size": 2}} if "batch" in kind else {})}
    processor = {
        "source": {"code": CODE.replace('"lock"', repr(str(tmp_path / "lock"))) + FUNCTIONS[kind]},
        "retry": {"max": 1, "on": ["ConnectionError"]},
        "sockets": {"rows": socket},
    }
    recipe = tmp_path / "shop.yaml"
    recipe.write_text(json.dumps({"network": "shop", "processors": {"p": processor}}))
    with LocalFlow() as flow:
        flow.load(recipe)
        for name, case in CASES.items():
            handle = flow.send("p.rows", case.raised)
            assert not is_locked(tmp_path / "lock"), name
            with pytest.raises(CallFailed):
                handle.result()
            call = handle.call
            assert call.failure
            assert (call.failure.type, call.failure.message) == (case.type, case.message)
            assert call.attempt == 1 + case.is_retried, name
            assert location_of(call.failure.traceback).partition(",")[0].endswith(case.place)


app = App("groups")


async def throw(error: Exception) -> None:
    raise error


@app.task(context=True, retry=5)
async def charge(context: Context) -> str:
    error = Retry(after="1h") if context.attempt == 1 else Fail("the card was declined")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(throw, error)
    return "paid"


@app.task
def describe(failure: Failure) -> str:
    return f"{failure.type}: {failure.message}"


@app.task
async def raise_again(failure: Failure) -> str:
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(throw(failure))
    return "handled"


@app.task
async def lose(number: int) -> None:
    raise KeyError(number)


@pytest.mark.parametrize("is_shown", [False, True])
def test_locals_stay_only_if_pytest_is_to_show_them(
    is_shown: bool, pytestconfig: pytest.Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pytestconfig.option, "showlocals", is_shown)
    with pytest.raises(KeyError) as raised, LocalFlow():
        lose.send(7)
    assert raised.traceback[-1].locals == ({"number": 7} if is_shown else {})


def test_handlers_get_the_exception_inside_a_group_of_anyio_and_may_raise_it_in_one() -> None:
    with LocalFlow():
        handle = charge.catch(raise_again).catch(describe).send()
        assert handle.result() == "Fail: the card was declined"
