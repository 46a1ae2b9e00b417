"""Replaces secrets, passwords in URLs and approval links in printed text and error messages.

`flowctl/base/text/secret_forms.py` has the forms in which a value is recognized.
"""

import re
from collections.abc import Iterable
from functools import cached_property

from agentd.runtime.failures import GAP
from flowctl.base.text.approval_links import hide_links, start_of_cut_link
from flowctl.base.text.marked_secrets import KnownSecrets
from flowctl.base.text.secret_forms import MASK as MASK
from flowctl.base.text.secret_forms import forms_of

_URL_PASSWORD = re.compile(r"""(://[^\s/:@"'<>]*:)(?!\d+[,;?#|)\]])[^\s/"'<>]+@""")
"""A port, with an address of mail later in the same word, is no password."""


class Mask:
    """Hides the values of some secrets; `fields` are hidden only in texts, and are not `known`."""

    def __init__(self, values: Iterable[str] = (), fields: Iterable[str] = ()) -> None:
        self._values = tuple(values)
        self._fields = tuple(fields)
        texts = {text for value in self._values + self._fields for text in forms_of(value)}
        self._texts = tuple(sorted(texts, key=len, reverse=True))

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        return re.compile("|".join(map(re.escape, self._texts)))

    @cached_property
    def known(self) -> KnownSecrets:
        """The values, as they are found in inputs, results and emitted values."""
        return KnownSecrets(self._values)

    def with_values(self, values: Iterable[str], fields: Iterable[str] = ()) -> Mask:
        """Return a mask that also hides these values."""
        return Mask([*self._values, *values], [*self._fields, *fields])

    def values_in(self, text: str) -> list[str]:
        """Return the forms of the values that a text contains."""
        return [secret for secret in self._texts if secret in text]

    def hide(self, text: str) -> str:
        """Return a text without the values, also where `GAP` cuts them.

        >>> Mask(["s3cret"]).hide("KeyError: 's3cret'")
        "KeyError: '***'"
        >>> Mask(["s3cret"]).hide("key s3c\\n...\\nret, end")
        'key ***\\n...\\n***, end'
        """
        pieces = text.split(GAP)
        last = len(pieces) - 1
        for number, piece in enumerate(pieces):
            stream = self.stream(is_cut=number > 0)
            pieces[number] = stream.feed(piece) + stream.finish(is_cut=number < last)
        return GAP.join(pieces)

    def stream(self, *, is_cut: bool = False) -> MaskedStream:
        """Return a filter for text that arrives in pieces; `is_cut` if its beginning is missing."""
        return MaskedStream(self, is_cut=is_cut)

    def hide_whole(self, text: str) -> str:
        """Return a text without the values that it contains completely."""
        return _hide_url_passwords(self._hide_values(text))

    def _hide_values(self, text: str) -> str:
        if not any(secret in text for secret in self._texts):
            return text  # much faster than the pattern
        return self._pattern.sub(MASK, text)

    def hide_end_of_value(self, text: str) -> str:
        """Return a text without the end of a value that it begins with."""
        size = max(
            (
                size
                for secret in self._texts
                for size in range(1, min(len(secret), len(text)) + 1)
                if text.startswith(secret[-size:])
            ),
            default=0,
        )
        return MASK + text[size:] if size else text

    def split(self, text: str) -> tuple[str, str]:
        """Return the masked beginning of a text, and the rest, which may begin a value."""
        begin = self._begin_of_value(text, 0)
        if begin == len(text):
            return self._hide_values(text), ""
        parts = []
        end = 0
        for match in self._pattern.finditer(text):
            if match.start() >= begin:
                break
            parts += [text[end : match.start()], MASK]
            end = match.end()
            if end > begin:
                begin = self._begin_of_value(text, end)
        return "".join([*parts, text[end:begin]]), text[begin:]

    def _begin_of_value(self, text: str, start: int) -> int:
        """Return where the first value begins that the end of the text cuts off, or the end."""
        earliest = len(text)
        for secret in self._texts:
            place = text.find(secret[0], max(start, len(text) - len(secret) + 1), earliest)
            while place >= 0 and not secret.startswith(text[place:]):
                place = text.find(secret[0], place + 1, earliest)
            earliest = place if place >= 0 else earliest
        return earliest


class MaskedStream:
    """Masks values that arrive in several pieces, too: it holds back what may begin a value."""

    def __init__(self, mask: Mask, *, is_cut: bool = False) -> None:
        self._mask = mask
        self._line = ""
        self._rest = ""
        self._link = ""
        """The end of the text so far, if it may begin a link."""
        self._is_cut = is_cut
        """Whether the next text may begin within a value."""

    def feed(self, text: str) -> str:
        """Add text; return what can be shown now. It ends with a whole line if `text` does."""
        if text and self._is_cut:
            text = self._mask.hide_end_of_value(text)
            self._is_cut = False
        text = self._link + text
        start = start_of_cut_link(text)
        self._link = text[start:]
        return self._take(text[:start])

    def _take(self, text: str) -> str:
        shown, self._rest = self._mask.split(self._rest + hide_links(text, MASK))
        shown = self._line + shown
        self._line = ""
        if self._rest or self._link:
            shown, newline, self._line = shown.rpartition("\n")
            shown += newline
        return _hide_url_passwords(shown)

    def finish(self, *, is_cut: bool = False) -> str:
        """Return the text that was held back, at the end of the stream.

        `is_cut` means that more text is missing.
        """
        link = self._link
        self._link = ""
        shown = self._take(link)
        rest = MASK if is_cut and self._rest else self._mask.hide_whole(self._rest)
        line = self._line
        self._line = ""
        self._rest = ""
        return shown + _hide_url_passwords(line + rest)


NO_SECRETS = Mask()


def _hide_url_passwords(text: str) -> str:
    """Return a text without the passwords of the URLs that it contains completely.

    >>> _hide_url_passwords("amqp://shop:p@ss@mq:5672/a, http://web:80,ann@example.org")
    'amqp://shop:***@mq:5672/a, http://web:80,ann@example.org'
    """
    return _URL_PASSWORD.sub(rf"\1{MASK}@", text) if "://" in text else text
