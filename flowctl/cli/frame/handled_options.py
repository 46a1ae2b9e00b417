"""The global options of this process's command that have taken effect, or were warned of.

Code that applies an option reports it here, so `given_options` can name the others at the end. An
output format has the form `-o json`.
"""

HANDLED: set[str] = set()
WARNINGS: list[str] = []
"""All warnings of the command so far, also those that `--quiet` has suppressed."""


def note_handled(*options: str) -> None:
    """Note that these options need no further warning."""
    HANDLED.update(options)
