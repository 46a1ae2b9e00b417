"""Save the content of a view to a new file."""

from pathlib import Path

from flowctl.base.config.paths import expand
from flowctl.errors import InvalidInput


def save(name: str, text: str) -> Path:
    """Write a text to a new file; return its path.

    Raises:
        InvalidInput: it exists or cannot be created.
    """
    file = expand(name)
    try:
        with file.open("x", encoding="utf-8", newline="") as stream:
            stream.write(text)
    except FileExistsError as error:
        raise InvalidInput(f"{file} already exists", remedy="choose another name") from error
    except OSError as error:
        raise InvalidInput(f"{file}: {error.strerror}") from error
    return file
