"""The files of the example. `python lake.py DAYS` delivers those of the last days."""

import os
import random
import sys
from datetime import date, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

SHOPS = ("berlin", "hamburg", "munich")
SETTINGS = {"shell": ["LAKE"]}
"""`apply` takes the folder of the files from the variable of your shell."""


def file_of(stage: str, day: date, name: str) -> Path:
    """Return the path of a file, and create its folder."""
    folder = Path(os.environ["LAKE"], stage, str(day))
    folder.mkdir(parents=True, exist_ok=True)
    return folder / f"{name}.csv"


def deliver(day: date, shops: tuple[str, ...] = SHOPS) -> None:
    """Write the orders that shops would send; the first order is there twice."""
    for shop in shops:
        drawn = random.Random(f"{day} {shop}")
        lines = [f"{n},{drawn.randint(100, 9000)}\n" for n in range(drawn.randint(50, 99))]
        file_of("in", day, shop).write_text("".join([lines[0], *lines]))


if __name__ == "__main__":
    today = datetime.now(ZoneInfo("Europe/Berlin")).date()
    for age in range(int(sys.argv[1])):
        deliver(today - timedelta(days=age + 1))
