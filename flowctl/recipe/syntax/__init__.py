"""The grammar of recipes: keys, scalars, units and expressions, and their diagnostics."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
