"""The cockpit, `flowctl ui`. Only this package and `cli/commands/ui.py` use Textual; see README.md."""
