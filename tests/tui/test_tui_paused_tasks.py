"""One task is paused and resumed by the key of processors."""

import pytest

from tests.support.screen import Home, Screen

RECIPE = {
    "network": "shop",
    "processors": {
        "tasks": {
            "source": {"code": "def charge(x): return x\ndef mail(x): return x"},
            "sockets": {"charge": "charge", "mail": "mail"},
        }
    },
}


def paused(home: Home) -> tuple[str, ...]:
    return home.control.store.flows.processor("tasks").paused_sockets


@pytest.mark.slow
@pytest.mark.parametrize(
    ("view", "ready"),
    [(":sockets /charge", "1 of 2 sockets"), (":graph socket/tasks.charge", "def charge")],
)
def test_the_key_pauses_and_resumes_the_selected_task(home: Home, view: str, ready: str) -> None:
    home.apply(RECIPE)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(view)
        await screen.until_shows(ready)
        await screen.press("P")
        await screen.until_shows("shop/tasks.charge is paused")
        assert paused(home) == ("tasks.charge",)
        await screen.read_again()
        await screen.until_shows("P resume")
        await screen.press("P")
        await screen.until_shows("shop/tasks.charge is resumed")
        assert paused(home) == ()

    home.play(play, size=(160, 40))


@pytest.mark.slow
def test_the_command_line_takes_the_name_of_a_task(home: Home) -> None:
    home.apply(RECIPE)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":pause tasks.mail")
        await screen.until_shows("shop/tasks.mail is paused")

    home.play(play)
    assert paused(home) == ("tasks.mail",)
