"""The grammar of recipes: keys, scalars, units and expressions, and their diagnostics."""
