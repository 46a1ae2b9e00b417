"""The cockpit, `flowctl ui`; see README.md.

Only this package and the `views/` of features use Textual.
"""
