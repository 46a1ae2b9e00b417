"""Add what is new to released.json: `python -m tests.surface`."""

import json
import tempfile
from pathlib import Path

from tests.surface.listing import (
    RELEASED,
    exit_codes,
    json_keys,
    options,
    python_names,
    recipe_keys,
    released_names,
    variables,
)
from tests.surface.running import start_sample


def main() -> None:
    earlier = released_names() if RELEASED.exists() else {}
    with tempfile.TemporaryDirectory() as folder, start_sample(Path(folder)) as command:
        now = {
            "options": options(),
            "exit codes": exit_codes(),
            "variables": variables(),
            "recipe": recipe_keys(),
            "python": python_names(),
            "json": json_keys(lambda *words: command(*words).out),
        }
        found = {part: sorted({*names, *earlier.get(part, ())}) for part, names in now.items()}
    RELEASED.write_text(json.dumps(found, indent=1) + "\n")


main()
