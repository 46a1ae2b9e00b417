"""The grammar of recipes: keys, scalars, units and expressions, and their diagnostics."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
