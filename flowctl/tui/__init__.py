"""The cockpit, `flowctl ui`; see README.md.

Only this package and `cli/commands/ui.py` use Textual.
"""
