"""`ls calls --input` finds recent calls by a text in their input, and says how far it has read."""

import re

import pytest

from flowctl import App, LocalFlow
from flowctl.services.records import input_search
from tests.apps.billing_app import charge, flow, notify
from tests.support.advice import run_command

__all__ = ["flow"]
hiding = App("hiding")


@hiding.task(hide_input=True)
def log_in(password: str) -> None: ...


def search(flow: LocalFlow, text: str, *options: str) -> tuple[list[str], str]:
    code, output = run_command(
        flow._control, ["ls", "calls", "--input", text, "-o", "name", *options]
    )
    assert code == 0, output
    return re.findall(r"\b[0-9a-f]{32}\b", output), output


@pytest.mark.slow
def test_the_text_is_found_as_it_was_typed(flow: LocalFlow) -> None:
    texts = ("Zoë", 'say "hi"', "100%", "a_b", "it's")
    sent = {text: charge.send(f"<{text}>").id for text in texts}
    notify.send("Zoë")
    charge.send("1000 axb zoë")
    for text, call_id in sent.items():
        assert search(flow, text, "--task", "charge")[0] == [call_id]
    log_in.send("hidden")
    ids, output = search(flow, "hidden")
    assert ids == []
    assert "all 8 recorded calls; 1 of them could not be searched" in output


def test_a_search_ends_at_its_limit_and_can_continue(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(input_search, "MOST_SEARCHED", 4)
    monkeypatch.setattr(input_search, "_PAGE", 2)
    oldest = charge.send("wanted")
    for number in range(5):
        flow.advance("1m")
        charge.send(str(number))
    ids, output = search(flow, "wanted")
    assert (ids, "the newest 4 calls, back to 3m ago" in output) == ([], True)
    before = output.partition("--before ")[2].split()[0]
    assert search(flow, "wanted", "--before", before)[0] == [oldest.id]


@pytest.mark.parametrize("whole", [[], ["--run"]])
@pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
@pytest.mark.slow
def test_cancelling_an_invented_id_warns(flow: LocalFlow, whole: list[str]) -> None:
    code, output = run_command(flow._control, ["cancel", "0123456789abcdef" * 2, *whole])
    assert (code, "neither queued nor on record" in output) == (0, True)
    delayed = charge.options(delay="1h").send("a")
    code, output = run_command(flow._control, ["cancel", delayed.id, *whole])
    assert (code, "warning" in output) == (0, False)
