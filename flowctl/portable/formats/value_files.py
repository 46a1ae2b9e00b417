"""Python values as JSON with references, and the files that these refer to.

`references.py` describes a reference, and `value_formats.py` the files of values that are not JSON.
`type_marks.py` describes the marks that only converters read.
"""

from __future__ import annotations

import base64
import functools
import io
import json
import os
import re
import shutil
import tempfile
from array import array
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import IO, Any

from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.file_copies import CALL_FOLDER_SUFFIX
from flowctl.portable.formats.masked_originals import with_originals
from flowctl.portable.formats.numpy_scalars import is_numpy_number
from flowctl.portable.formats.references import (
    KEY,
    LARGE,
    MARK,
    Reference,
    inline_json,
    inline_reference,
    is_reference,
    json_reference,
    new_value_id,
    substitute,
)
from flowctl.portable.formats.snapshots import Snapshot
from flowctl.portable.formats.system import share_read_only
from flowctl.portable.formats.type_marks import UNSET, Marked, chunk_mark, mark_in, marked
from flowctl.portable.formats.unset_marks import unmarked, without_marks
from flowctl.portable.formats.value_formats import FORMATS, Source, type_name
from flowctl.portable.formats.written_numbers import dump_as_written, fraction_reader

WRITTEN, FETCHED = ".out", ".in"
"""The suffixes of files: a value that is to be stored, and one that was fetched for a call."""
SMALL = 32 << 10
"""Bytes up to which a part of a value stays in its message."""
_MOST_MEMBERS, _MOST_STORED_MEMBERS = 1000, 64
"""Limits for a large object whose small members stay in its message."""
_COMPACT: dict[str, Any] = {"allow_nan": False, "ensure_ascii": False, "separators": (",", ":")}


class ValueWriter:
    """Writes one value; without a folder, all of it is in the body. Files are named by their ID."""

    def __init__(self, folder: str = "", owner: str = "", *, limit: int = LARGE) -> None:
        self._folder = folder
        self._limit = limit
        self._owner = owner
        self._encode: Callable[[Any], str] = partial(
            dump_as_written, default=self._reference, **_COMPACT
        )
        self._parts: dict[int, Reference] = {}
        """By the identity of the object, which is written once however often it is encoded."""
        self._paths: list[str] = []

    def dump(self, value: Any, body: bytes | None = None) -> bytes:
        """Return the JSON of a value, at most `limit` bytes; `body` is its plain JSON, if known.

        Raises:
            TypeError, ValueError: it cannot be sent. No file is left.
            OSError: a file cannot be read or written.
        """
        try:
            body = body or self._encode(value).encode()
            if len(body) <= self._limit or not self._folder:
                return body
            return self._encode(self._shrink(value, body, 0)).encode()
        except BaseException:
            for path in self._paths:
                with suppress(OSError):
                    os.unlink(path)
            raise

    def _shrink(self, value: Any, body: bytes, depth: int) -> Any:
        """Store large JSON, and return its reference, or an object with references as members.

        Small members of an object stay, for the cockpit and for keys such as `limit`.
        """
        if large := self.separate_members(value, body, depth):
            stored = {key: self._shrink(value[key], large[key], depth + 1) for key in large}
            return {**value, **stored}

        return self._store(body, len(value))

    def _store(self, body: bytes, length: int) -> Reference:
        value_id, file = self._create()
        with file:
            file.write(body)
        return json_reference(value_id, body, length)

    def separate_members(self, value: Any, body: bytes, depth: int = 0) -> dict[Any, bytes]:
        """Return the JSON of the members of a large value to store; none if it is stored whole."""
        if not isinstance(value, DICTS) or len(value) > _MOST_MEMBERS or depth >= 3:
            return {}
        if is_reference(value):  # readers need its `data` as a text
            return {}

        large = {key: text for key, text in self._members(value, body).items() if len(text) > SMALL}
        large.pop(UNSET, None)  # readers remove it only as a list
        rest = len(body) - sum(map(len, large.values()))

        # What stays may take a quarter of the limit, divided by 16 for each level of nesting.
        is_enough = len(large) <= _MOST_STORED_MEMBERS and rest <= self._limit // 4 >> 4 * depth
        return large if is_enough else {}

    def _members(self, value: Mapping[Any, Any], body: bytes) -> dict[Any, bytes]:
        """Return the JSON of each member; none if one has NaN, as a result of Celery may."""
        longest = max(value, key=lambda key: _length(value[key]), default=None)
        try:
            texts = {
                key: b"" if key is longest else self._encode(item).encode()
                for key, item in value.items()
            }
            if texts:
                text = self._cut_out(body, texts, longest)
                texts[longest] = text or self._encode(value[longest]).encode()
        except ValueError:
            return {}
        return texts

    def _cut_out(self, body: bytes, texts: dict[Any, bytes], key: Any) -> bytes:
        """Return the JSON of one member from that of its object, given the JSON of the others.

        It is empty if the object was written in another style.
        """
        pairs = [b"%b:%b" % (self._encode(name).encode(), text) for name, text in texts.items()]
        end = list(texts).index(key) + 1
        before = b"{" + b",".join(pairs[:end])
        after = b",".join([b"", *pairs[end:]]) + b"}"

        text = body[len(before) : -len(after)]
        is_alike = body.startswith(before) and body.endswith(after) and not text[:1].isspace()
        return text if is_alike else b""

    def _reference(self, value: Any) -> Any:
        if is_numpy_number(value):
            return value.item()
        if id(value) not in self._parts:
            write = self._envelope if type(value) is Marked else self._write
            self._parts[id(value)] = write(value)
        return self._parts[id(value)]

    def _envelope(self, part: Marked) -> Reference:
        """Return a reference to the JSON of a value, as the object that takes its mark."""
        body = self._encode(part.value).encode()
        if len(body) <= LARGE // 2 or not self._folder:
            reference = inline_reference(body)
        else:
            reference = self._store(body, len(part.value))

        envelope: Reference = marked(reference, part.mark)
        mark = self._encode(envelope[UNSET]).encode()
        if len(mark) > LARGE // 4 and self._folder:
            envelope = self._store(body, len(part.value)) if not reference[KEY] else reference
            envelope[UNSET] = self._store(mark, 1)
        return envelope

    def _write(self, value: Any) -> Reference:
        kind = _require_format(value)
        is_small = not self._folder or _is_small(value)
        value_id, file = ("", io.BytesIO()) if is_small else self._create()

        with file:
            try:
                is_written = isinstance(value, Snapshot)
                facts = value.write(file) if is_written else FORMATS[kind].write(value, file)
            except (ImportError, RuntimeError) as error:  # such as a type that Arrow lacks
                raise ValueError(f"a {kind} cannot be written: {error}") from error

            size = file.seek(0, os.SEEK_END)
            if value_id and size > SMALL:
                return {KEY: value_id, "type": kind, "size": size, **facts}
            file.seek(0)
            data = base64.b64encode(file.read()).decode()

        if value_id:
            os.unlink(self._paths.pop())
        return {KEY: "", "type": kind, "size": size, **facts, "data": data}

    def _create(self) -> tuple[str, IO[bytes]]:
        value_id = new_value_id(self._owner)
        self._paths.append(os.path.join(self._folder, value_id + WRITTEN))
        file = open(self._paths[-1], "xb+")  # noqa: SIM115
        share_read_only(file.fileno())  # the worker may be another user
        return value_id, file


def _length(value: Any) -> int:
    return len(value) if type(value) in (list, dict, str) else 0


def placeholder(value: Any) -> Any:
    """Return a JSON value in place of one that `ValueWriter` can write; else raise TypeError."""
    if type(value) is Marked:
        return value.value
    return value.item() if is_numpy_number(value) else _require_format(value)


def _require_format(value: Any) -> str:
    """Return the type of a value that is not JSON; raises TypeError if it has no format."""
    if isinstance(value, Snapshot):
        return value.kind
    if kind := type_name(type(value)):
        return kind
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


def _is_small(value: Any) -> bool:
    """Return whether a value is known to need no file."""
    if isinstance(value, (bytes, bytearray)):
        return len(value) <= SMALL
    # 256 bytes are left for the header of `.npy`.
    return type(value).__name__ == "ndarray" and value.nbytes <= SMALL - 256


class ValueReader:
    """Replaces references by their values. `find` returns the path of a stored value, given its ID.

    Files that the receiver gets are put below `folder`, by default that for temporary files.
    With the `prefix` of a call, their folders are recognized by `is_file_of_call`.
    """

    def __init__(
        self, find: Callable[[str], str], folder: str | None = None, prefix: str = ""
    ) -> None:
        self._find = find
        self._folder = folder
        self._prefix = prefix or "flowctl-"
        self._suffix = CALL_FOLDER_SUFFIX if prefix else ""
        self._folders: list[str] = []
        self._files: list[Any] = []

    def load(self, body: bytes, *, keeps_marks: bool = False) -> Any:
        """Return the value of a JSON text; for a converter, it `keeps_marks`.

        Raises:
            ValueError: it is damaged, or the library of a value is not installed.
            OSError: a file cannot be read.
        """

        def replace(reference: Reference) -> Any:
            if reference["type"] in FORMATS:
                return self._value(reference)
            value = parse(self._json(reference))
            mark = mark_in(reference) if keeps_marks else None
            if keeps_marks and not (mark or reference[KEY]):
                return unmarked(value)  # it is no envelope, so `as_data` has not seen its marks
            if mark and "items" in reference:
                mark = chunk_mark(mark, *reference["items"])
            return Marked(value, mark) if mark else value

        def parse(text: bytes) -> Any:
            text = with_originals(text)
            return _parse(text if keeps_marks else without_marks(text), replace)

        return parse(body)

    def load_json(self, body: bytes, *, with_data: bool = False) -> Any:
        """Return JSON values; what is not JSON remains a reference.

        If `with_data`, that reference contains its bytes. A marked value stays in an envelope.
        """

        def replace(reference: Reference) -> Any:
            if reference["type"] not in FORMATS:
                value = _parse(self._json(reference), replace)
                if "items" in reference or not (mark := mark_in(reference)):
                    return value
                return marked(inline_reference(json.dumps(value).encode()), mark)
            if not (with_data and reference[KEY]):
                return reference
            with open(self._find(reference[KEY]), "rb") as file:
                return {**reference, KEY: "", "data": base64.b64encode(file.read()).decode()}

        return substitute(body, replace)

    def source(self, reference: Reference) -> Source:
        """Return the content of a value, or its path."""
        value_id = reference[KEY]
        return self._find(value_id) if value_id else base64.b64decode(reference["data"])

    def close(self) -> None:
        """Close and delete the files that `load` returned."""
        while self._files:
            self._files.pop().close()
        while self._folders:
            shutil.rmtree(self._folders.pop(), ignore_errors=True)

    def _value(self, reference: Reference) -> Any:
        kind = reference["type"]
        try:
            value = FORMATS[kind].read(self.source(reference), reference, self._new_folder)
        except ImportError as error:
            raise ValueError(f"the package {error.name} is needed to read a {kind}") from error
        if kind == "open file":
            self._files.append(value)
        return value

    def _json(self, reference: Reference) -> bytes:
        source = inline_json(reference) or self.source(reference)
        if isinstance(source, bytes):
            return source
        with open(source, "rb") as file:
            if "items" not in reference:
                return file.read()
            start, end = (_offsets(source)[index] for index in reference["items"])
            file.seek(start)
            return b"[" + file.read(end - start).rstrip(b", \t\r\n") + b"]"

    def _new_folder(self) -> str:
        self._folders.append(tempfile.mkdtemp(self._suffix, self._prefix, self._folder))
        return self._folders[-1]


def _parse(body: bytes, replace: Callable[[Reference], Any]) -> Any:
    return (
        substitute(body, replace)
        if MARK in body
        else json.loads(body, parse_float=fraction_reader())
    )


@functools.lru_cache(maxsize=1)
def _offsets(path: str) -> array[int]:
    """Return where each item of a stored list begins, and where the last ends; for its chunks."""
    with open(path, encoding="latin-1", newline="") as file:  # one character for each byte
        return array("Q", _boundaries(file.read()))


def _boundaries(text: str) -> Iterator[int]:
    scan = json.JSONDecoder().raw_decode
    gap = re.compile(r"[,\s]*").match
    position = 1
    while True:
        position = gap(text, position).end()  # type: ignore[union-attr]
        yield position
        if text[position] == "]":
            return
        position = scan(text, position)[1]
