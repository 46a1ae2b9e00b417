"""Tables, transactions and SQL that are the same for both databases."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
