"""The classes whose values `json` writes as objects."""

import sys

if sys.version_info >= (3, 15):
    DICTS = (dict, frozendict)  # noqa: F821 - it is no subclass of `dict`
else:
    DICTS = (dict,)
