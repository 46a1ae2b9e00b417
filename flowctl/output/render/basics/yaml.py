"""Writes JSON values as YAML in block style."""

import re
from decimal import Decimal
from typing import Any

import msgspec
import yaml

_PLAIN = re.compile(r"(?![yYnN]$)[A-Za-z_/][A-Za-z0-9_./+@ -]*")
"""Texts that may stand without quotes. PyYAML itself quotes only what it would misread, but other
readers also misread `1e3`, `08` and `y`."""
_UNLIMITED = 2**31 - 1
_BASE: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


class _Dumper(_BASE):  # type: ignore[misc]
    def ignore_aliases(self, _value: object) -> bool:
        return True


def to_yaml(value: Any) -> str:
    """Return a JSON value as YAML; characters beyond ASCII are always within double quotes."""
    text: str = yaml.dump(
        msgspec.to_builtins(value, builtin_types=[Decimal]),
        Dumper=_Dumper,
        sort_keys=False,
        allow_unicode=True,
        width=_UNLIMITED,
    )
    return text


def _represent_text(dumper: _Dumper, text: str) -> Any:
    if _PLAIN.fullmatch(text):
        style = None
    elif text.isascii() and "\n" in text.strip() and text == text.strip() + "\n":
        style = "|"  # such as code
    else:
        style = '"'

    # Half a character, as in a file name that is not UTF-8, cannot be written.
    whole = text.encode(errors="backslashreplace").decode()
    return dumper.represent_scalar("tag:yaml.org,2002:str", whole, style)


def _represent_decimal(dumper: _Dumper, number: Decimal) -> Any:
    return dumper.represent_scalar("tag:yaml.org,2002:float", str(number))


_Dumper.add_representer(str, _represent_text)
_Dumper.add_representer(Decimal, _represent_decimal)
