"""Objects of SQLModel classes with `table=True`.

Their constructor validates nothing, and SQLAlchemy loads their fields.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any


def is_table(cls: Any) -> bool:
    """Return whether a class is a table of SQLModel."""
    # Not `hasattr`: pydantic is slow to find that an attribute is missing.
    attributes = getattr(cls, "__dict__", {})
    return "__sqlmodel_relationships__" in attributes and "__mapper__" in attributes


def is_generated(cls: Any, name: str) -> bool:
    """Return whether a field may lack its value until the row is inserted."""
    column = cls.__table__.columns.get(name)
    if column is None:
        return False
    has_default = column.default is not None or column.server_default is not None
    return has_default or column is getattr(cls.__table__, "autoincrement_column", None)


def row_of(cls: Any, validated: Any) -> Any:
    """Return an object that SQLAlchemy can store, for one that pydantic made without `__init__`."""
    row = cls(**vars(validated), **(validated.__pydantic_extra__ or {}))
    object.__setattr__(row, "__pydantic_fields_set__", validated.__pydantic_fields_set__)
    return row


def prepare(row: Any) -> None:
    """Load the fields that a commit has expired, which pydantic would omit.

    Raises:
        ValueError: it has related rows that the receiver cannot load.
    """
    cls = type(row)
    for name in cls.model_fields:
        getattr(row, name, None)

    for name in cls.__sqlmodel_relationships__:
        if vars(row).get(name) and not _is_stored(row):
            raise ValueError(
                f"{cls.__name__}.{name} is a relationship of a row that is not stored, and would "
                "arrive empty; commit the row first, or send a model without table=True"
            )


def has_unsent_rows(value: Any) -> bool:
    """Return whether a value is a stored row that may have related rows."""
    if not (is_table(type(value)) and _is_stored(value)):
        return False
    # A relationship that is not loaded may have rows.
    return any(vars(value).get(name, True) for name in value.__sqlmodel_relationships__)


def detach(row: Any) -> None:
    """Make a new object stand for its stored row.

    Its relationships are then not empty: a session loads them, and without one they raise an error.
    """
    import_module("sqlalchemy.orm").make_transient_to_detached(row)


def _is_stored(row: Any) -> bool:
    return bool(vars(row)["_sa_instance_state"].has_identity)
