"""Conversion of network descriptions for PYFI, the predecessor of flowctl, to recipes. Pure.

`convert` is the entry. Everything that has no equivalent is reported with its position, and what
had to be decided becomes a comment in the recipe.
"""
