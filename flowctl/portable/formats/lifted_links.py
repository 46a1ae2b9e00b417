"""Keeps the links of approvals out of base64, where no mask would find them.

Records and the views of the database mask a link by its text (`base/text/approval_links.py`).
So an envelope has the masked form in its data, and the links as text beside it.

    >>> body, links = lift_links(b'["/fca_%b"]' % (b"0" * 64))
    >>> body, len(put_back(body, links))
    (b'["/fca_***"]', 73)
"""

from __future__ import annotations

import re
from typing import Any

_HIDDEN = b"fca_***"
_LINK = rb"fca_(?:[0-9a-f]{48,64}|\*\*\*)"


def lift_links(body: bytes) -> tuple[bytes, list[str]]:
    """Return JSON with its links masked, and these links."""
    if b"fca_" not in body:
        return body, []
    return re.sub(_LINK, _HIDDEN, body), [link.decode() for link in re.findall(_LINK, body)]


def put_back(body: bytes, links: Any) -> bytes:
    """Reverse `lift_links`."""
    if not links or type(links) is not list:
        return body
    texts = (str(link).encode(errors="replace") for link in links)
    waiting = (text if re.fullmatch(_LINK, text) else _HIDDEN for text in texts)
    return re.sub(_LINK, lambda _: next(waiting, _HIDDEN), body)
