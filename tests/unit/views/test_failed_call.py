"""The panels of a failed call mark the right line, and say which version the code is of."""

from flowctl.model.calls.messages import Failure
from flowctl.model.summaries import FailedCall
from flowctl.output.render.calls import failed_call
from tests.support import stores

CODE = "def price(item):\n" + "    pass\n" * 20 + "    rate = VAT[item]\n    return rate\n"


def failed_at(function: str, quoted: str, *, ran: int = 2) -> FailedCall:
    trace = f'  File "shop.py", line 9, in {function}\n    {quoted}\nKeyError: 1\n'
    failure = Failure(type="KeyError", message="1", traceback=trace)
    call = stores.finished_commit("1" * 32, failure=failure, version=ran).call
    return FailedCall(call, None, (), CODE, 2)


def test_the_failing_line_of_a_long_function_is_visible() -> None:
    lines = failed_call.code_lines(failed_at("price", "rate = VAT[item]"), 40, 4)

    assert "▶     rate = VAT[item]" in [row.text for row in lines[:4]]


def test_no_line_is_marked_on_a_guess() -> None:
    for function, quoted in (("price", "pass"), ("price", "gone()"), ("tax", "return rate")):
        lines = failed_call.code_lines(failed_at(function, quoted), 40, 40)
        assert not any("▶" in row.text for row in lines)


def test_code_that_is_newer_than_the_call_is_named_so() -> None:
    assert failed_call.version_text(failed_at("price", "")) == "@2"
    assert failed_call.version_text(failed_at("price", "", ran=1)) == "@2; the call ran @1"
