"""What an undo suggests where messages wait can be typed as it is."""

import re
import shlex
from pathlib import Path

import pytest

from flowctl.cli import app as shell
from flowctl.errors import Refused
from flowctl.model.calls.messages import Payload
from flowctl.services import change_log
from flowctl.services.calls import calls
from flowctl.services.networks import recipe_reading, recipes, sockets, undo
from tests.support import screen


def test_an_undo_that_is_refused_names_the_command_that_does_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with screen.home(tmp_path / "home") as home:
        acting = home.control.for_user("cli", "flowctl apply")
        recipe = recipe_reading.from_values(screen.shop(), "test")
        recipes.apply(acting, recipes.plan(acting, recipe))
        target = sockets.find(acting, "shop/parse.do")
        calls.send(acting, target, [Payload(body=b"1")])
        (made,) = change_log.history(acting)
        with pytest.raises(Refused) as caught:
            undo.undo(acting, made.id)
    assert "purge" not in caught.value.remedy
    command = re.search(r"flowctl (undo \d+ --force)", caught.value.remedy)
    assert command is not None
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))
    with pytest.raises(SystemExit) as ended:
        shell.run(shlex.split(command[1]))
    assert ended.value.code in (None, 0)
