"""Objects of SQLModel classes with `table=True`.

Their constructor validates nothing, and SQLAlchemy loads their fields.
"""

from __future__ import annotations

from typing import Any

from flowctl.portable.formats.sender_warnings import warn_sender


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

    Warn of related rows.
    """
    cls = type(row)
    for name in cls.model_fields:
        getattr(row, name, None)
    is_stored = vars(row)["_sa_instance_state"].has_identity
    for name in cls.__sqlmodel_relationships__:
        # A relationship that is not loaded may have rows, if this row is in its database.
        if vars(row).get(name, is_stored):
            warn_sender(
                f"{cls.__name__}.{name} is a relationship, so it is not sent and arrives empty; "
                "send the ID and load the row in the task, or send a model without table=True"
            )
