"""The errors of `after` and `ready_by` in a recipe."""

import pytest

from flowctl.errors import RecipeError
from flowctl.services.networks.recipe_reading import from_values


def read(**sockets):
    code = "def a(day): ...\ndef b(day): ..."
    processor = {"source": {"code": code}, "sockets": sockets}
    return from_values({"network": "sales", "processors": {"p": processor}}, "test").spec


@pytest.mark.parametrize("after", ["a", "p.a", "sales/a", ["a", "other/x"]])
def test_after_is_a_name_or_a_list(after) -> None:
    spec = read(a={"period": "day"}, b={"period": "week", "after": after})
    names = [after] if isinstance(after, str) else after
    assert list(spec.processors[0].sockets[1].schedule.after) == names


@pytest.mark.parametrize(
    ("a", "b", "message"),
    [
        ({"period": "day", "after": "b"}, {"period": "day", "after": "a"}, "a after b after a"),
        ({"period": "day", "after": "a"}, {}, "a circle: a after a"),
        ({"period": "day", "after": "c"}, {}, 'there is no task "c"'),
        ({"period": "day", "after": "b"}, {"every": "1h"}, "b has no period"),
        ({"every": "1h", "after": "b"}, {"period": "day"}, '"after" requires a period'),
        (
            {"period": "day", "after": "b", "timezone": "Asia/Kolkata"},
            {"period": "hour"},
            "two periods",
        ),
        ({"period": "day", "ready_by": "7 am"}, {}, 'invalid ready_by "7 am"'),
        ({"period": "hour", "ready_by": "07:00"}, {}, "an hour cannot be ready by a time"),
    ],
)
def test_a_mistake_is_named(a, b, message) -> None:
    with pytest.raises(RecipeError) as raised:
        read(a=a, b=b)
    assert [problem.message for problem in raised.value.problems if message in problem.message]
