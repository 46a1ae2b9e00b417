"""The progress that a call has reported, as text."""

import json

from flowctl.base.text.formatting import one_line, printable

_WIDTH = 200


def progress_text(value: object) -> str:
    """Return a reported value in one line; empty for none.

    >>> progress_text({"done": 3, "of": 10}), progress_text("reading"), progress_text(None)
    ('{"done": 3, "of": 10}', 'reading', '')
    """
    if value is None:
        return ""
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return printable(one_line(text, _WIDTH))
