"""Options of a task that do not apply to steps are reported, and so is text in place of several values."""

from dataclasses import dataclass

import pytest

from flowctl import App, Composition
from flowctl.authoring.type_checks import type_warnings

app = App("steps")


@dataclass
class Part:
    id: int


@app.task
def make(number: int) -> Part:
    return Part(number)


@app.task
def shout(text: str) -> str:
    return text.upper()


@app.task(debounce={"wait": "1s"})
def refresh(part: Part) -> int:
    return part.id


@app.task(join={"by": "id"})
def meet(left: Part, right: Part) -> int:
    return left.id + right.id


@app.task
def start(number: int) -> Composition[int]:
    return make.s(number) | (refresh.s(Part(1)) if number else make.s(1) | meet)


def test_a_debounced_step_is_warned_of() -> None:
    with pytest.warns(UserWarning, match=r"refresh\(\): `debounce` does not apply to a step"):
        make.s(1).then(refresh)


def test_a_step_that_would_wait_in_its_join_is_refused_with_the_remedy() -> None:
    for build in (lambda: make.s(1) | meet, lambda: meet.s(Part(1))):
        with pytest.raises(TypeError, match=r'missing.*"right".*plug the task that returns it'):
            build()
    assert repr(make.s(1).then(meet, Part(1))) == "Composition[int]"


def test_a_plan_warns_of_both() -> None:
    debounced, joined = type_warnings(app)
    assert "refresh(): start() makes it a step, but `debounce` does not apply" in debounced
    assert "meet(): start() makes it a step, but a step does not wait in the `join`" in joined


@pytest.mark.parametrize("text", ["abc", b"abc"])
def test_text_is_not_divided_into_calls(text) -> None:
    for method in (shout.map, (shout | shout).map, shout.send_many):
        with pytest.raises(TypeError, match="takes several values"):
            method(text)
