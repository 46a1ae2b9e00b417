"""A network whose calls fail while it is broken, and otherwise add their number to a ledger."""

import json
from collections.abc import Iterable
from pathlib import Path

_CODE = """
import os

def work(number):
    assert not os.path.exists("{folder}/broken")
    with open("{folder}/ledger", "a") as ledger:
        ledger.write(f"{{number}}\\n")
"""


class Ledger:
    """The files of such a network; each of its sockets runs the same function."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.broken = folder / "broken"
        """Calls fail while this file exists."""
        self.clear()

    def clear(self) -> None:
        (self._folder / "ledger").write_text("")

    def recipe(self, network: str, *sockets: str) -> str:
        """Write a recipe with these sockets in the processor `p`, and return its file."""
        source = {"code": _CODE.format(folder=self._folder)}
        processor = {"source": source, "sockets": dict.fromkeys(sockets, "work")}
        file = self._folder / f"{network}.yaml"
        file.write_text(json.dumps({"network": network, "processors": {"p": processor}}))
        return str(file)

    def numbers(self) -> list[int]:
        """Return the number of each call that has succeeded, as often as it has."""
        return sorted(map(int, (self._folder / "ledger").read_text().split()))


def lines(numbers: Iterable[int]) -> str:
    """Return the input of `send --each`."""
    return "\n".join(map(str, numbers))
