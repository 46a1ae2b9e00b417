"""Tables of large values, whose life `records/stored_values.py` explains, and of saved folders."""

from peewee import BigIntegerField, BooleanField, CompositeKey, TextField

from flowctl.model.networks.secret import Secret
from flowctl.portable.formats.references import MARK
from flowctl.state.db.drivers import Driver
from flowctl.state.db.fields import BytesColumn, JsonColumn, TimeColumn
from flowctl.state.db.tables import Table


class StoredValueRow(Table):
    """Values that messages refer to; `networks` has the IDs of those whose accounts may read it."""

    id = TextField(primary_key=True)
    store = TextField()
    size = BigIntegerField()
    networks = TextField()
    is_complete = BooleanField()
    unused_since = TimeColumn(null=True)


class ValueChunkRow(Table):
    """The content of values whose store is the database."""

    value_id = TextField()
    position = BigIntegerField()
    content = BytesColumn()

    class Meta:
        primary_key = CompositeKey("value_id", "position")


class ValueStoreRow(Table):
    """Configured stores."""

    url = TextField(primary_key=True)
    credentials = JsonColumn(Secret, null=True)
    set_at = TimeColumn()


class SavedFolderRow(Table):
    """The pieces of the archives of the folders in which tasks keep their files."""

    network = TextField()
    agent = TextField()
    os_user = TextField()
    stamp = TextField()
    position = BigIntegerField()
    is_last = BooleanField()
    content = BytesColumn()

    class Meta:
        primary_key = CompositeKey("network", "agent", "os_user", "stamp", "position")


def contains(driver: Driver, column: str, text: str = MARK.decode()) -> str:
    """Return the SQL condition that a text or bytes column contains a text; two indexes use it."""
    if driver.has_procedures:
        return f"position('{text}' IN {column}) > 0"
    return f"instr({column}, '{text}') > 0"
