"""Commands that change a processor print its lock, as `flowctl show` does."""

from collections.abc import Iterator

import pytest

from tests.support.command import Command
from tests.support.screen import home, shop


@pytest.fixture(scope="module")
def flowctl(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Command]:
    """A network whose processor `parse` is locked, and whose `mail` is not."""
    folder = tmp_path_factory.mktemp("locked")
    with home(folder) as made:
        made.apply(shop())
    command = Command(folder)
    command.ok("lock", "processor", "parse", "--reason", "month end")
    yield command
    command.close()


@pytest.mark.slow
@pytest.mark.parametrize("change", ["scale {}=3", "stop {}", "start {}", "restart {}"])
def test_a_changed_processor_is_printed_with_its_lock(flowctl: Command, change: str) -> None:
    for name in ("parse", "mail"):
        printed = flowctl.ok(*change.format(name).split(), "-o", "json").json
        assert printed["lock"] == flowctl.ok("show", "processor", name, "-o", "json").json["lock"]
        assert (printed["lock"] or {}).get("reason") == ("month end" if name == "parse" else None)
