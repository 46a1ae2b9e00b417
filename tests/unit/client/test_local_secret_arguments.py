"""What later tasks get of an input with a secret: all other arguments, and never a stand-in."""

from typing import Any

import pytest

from flowctl import App, CallFailed, Composition, Context, LocalFlow

pytestmark = pytest.mark.slow
app = App("secretive", retry=0)


@app.task
def receive(order: dict[str, str], api_token: str = "") -> Composition[dict[str, str]]:
    return read_order.s()


@app.task(context=True)
def read_order(context: Context) -> dict[str, str]:
    return context.run_input(receive)


@app.task
def check(password: str, user: str) -> Composition[str]:
    return read_password.s()


@app.task(context=True)
def read_password(context: Context) -> str:
    return context.run_input(check)


@app.task
def fetch(page_token: str, key: str, eos_token: str) -> Composition[str]:
    return read_page.s()


@app.task(context=True)
def read_page(context: Context) -> str:
    raise ValueError(context.run_input(fetch))


@app.task
def report(failure: dict[str, Any]) -> dict[str, str]:
    return dict(failure["task_input"])


app.plug(check, report, on="error")
app.plug(fetch, report, on="error")


def test_the_input_of_a_run_is_read_beside_a_secret_argument() -> None:
    with LocalFlow():
        assert receive.send({"id": "7"}, api_token="hush-4711").result() == {"id": "7"}


def test_a_secret_is_missing_and_not_replaced() -> None:
    with LocalFlow() as flow:
        handle = check.send("hush-4711", "ann")
        with pytest.raises(CallFailed, match="has a secret in password"):
            handle.result()
        assert handle.run_result(report) == {"user": "ann"}

        with pytest.raises(CallFailed, match="has a secret in token"):
            flow.send("tasks.receive", {"id": "7", "token": "hush-4711"}).result()


def test_names_that_only_resemble_those_of_secrets_hide_nothing() -> None:
    arguments = {"page_token": "page-4711", "key": "key-4711", "eos_token": "</s>"}
    with LocalFlow():
        handle = fetch.send(**arguments)
        with pytest.raises(CallFailed, match="page-4711"):
            handle.result()
        assert handle.run_result(report) == arguments
