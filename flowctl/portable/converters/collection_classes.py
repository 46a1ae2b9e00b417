"""The class of a list, set or dictionary, where its annotation allows several."""

from __future__ import annotations

import collections
from functools import lru_cache
from typing import Any

from flowctl.portable.converters.scalar_types import Mismatch, missing_class
from flowctl.portable.formats import subclasses
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.type_marks import NO_MARK, Mark

_OF_ITEMS = (list, tuple, set, frozenset, collections.deque)
_OF_MEMBERS = (*DICTS, collections.OrderedDict, collections.Counter, collections.defaultdict)
_BY_NAME: dict[str, Any] = {cls.__name__: cls for cls in (*_OF_ITEMS, *_OF_MEMBERS)}
_MARKS: dict[type, Mark] = {cls: {"type": name} for name, cls in _BY_NAME.items()}
_FACTORIES: dict[str, Any] = {**_BY_NAME, **{cls.__name__: cls for cls in (int, float, str, bool)}}
WITH_OPTIONS = (collections.deque, collections.defaultdict)
"""Their annotation does not determine them."""


def class_mark(value: Any, declared: Any, default: type) -> Mark:
    """Return the mark of a collection that would otherwise arrive as the class `default`.

    A value that is no instance of the `declared` class has none, and so is converted.
    """
    cls = type(value)
    base = cls if cls in _MARKS else next((one for one in cls.__mro__ if one in _MARKS), None)
    if base is None or not isinstance(value, declared):
        return NO_MARK

    mark = _MARKS[base]
    if base is collections.deque and value.maxlen is not None:
        mark = {**mark, "maxlen": value.maxlen}
    elif base is collections.defaultdict and value.default_factory is not None:
        mark = {**mark, "factory": _factory_name(value.default_factory)}
    if cls is not base:
        mark = {**mark, **_of_subclass(value, base)}
    return NO_MARK if base is default and len(mark) == 1 else mark


def _factory_name(factory: Any) -> str:
    name = getattr(factory, "__name__", "")
    if _FACTORIES.get(name) is not factory:
        raise Mismatch(
            "the factory of this defaultdict cannot be sent; "
            "use a class such as list or int, or convert the value with dict()"
        )
    return name


def _of_subclass(value: Any, base: type) -> Mark:
    cls = type(value)
    name = subclasses.name_for(value)
    if base is tuple and hasattr(cls, "_fields") and not getattr(value, "__dict__", None):
        return {"class": name, "names": [cls.__name__, *cls._fields]}
    if name:
        return {"class": name}

    # A class may declare that its copies are plain, as the results of a serializer of DRF do.
    if cls.__reduce__ is not base.__reduce__ and value.__reduce__()[0] is base:
        return NO_MARK
    raise Mismatch(
        f"this {cls.__name__} would arrive as {base.__name__}, because it has attributes, or its "
        f"class is not at the top level of a module; convert it with {base.__name__}()"
    )


def rebuilt(content: Any, mark: Mark, declared: type, default: Any) -> Any:
    """Return the collection for a list or dictionary: as marked, if that is a `declared` one."""
    base: Any = _BY_NAME.get(mark["type"]) if "type" in mark else default
    if base is None and declared is object and mark["type"] == "frozendict":
        raise Mismatch("a frozendict needs Python 3.15; send a dict")

    kinds = _OF_MEMBERS if type(content) is dict else _OF_ITEMS
    if base not in kinds or not issubclass(base, declared):
        base, mark = default, NO_MARK

    cls = _subclass(mark, base) if "class" in mark else base
    if base is collections.defaultdict:
        value = subclasses.instance(cls, base, None)
        value.default_factory = _FACTORIES.get(mark.get("factory", ""))
        dict.update(value, content)
        return value
    if base is collections.deque:
        value = base.__new__(cls)
        base.__init__(value, content, mark.get("maxlen"))
        return value
    if cls is not base:
        return subclasses.instance(cls, base, content)
    return content if type(content) is base else base(content)


def _subclass(mark: Mark, base: type) -> Any:
    cls = subclasses.find(mark["class"])
    if cls and issubclass(cls, base):
        return cls
    if base is tuple and "names" in mark:
        return _named_tuple(*mark["names"])
    raise missing_class(mark["class"])


@lru_cache(maxsize=256)
def _named_tuple(name: str, *fields: str) -> Any:
    """Return a class like one that its library makes for each query, such as a row of Django."""
    return collections.namedtuple(name, fields, rename=True)
