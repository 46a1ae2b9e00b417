"""Text for people: formats of numbers and times, decoding of files, and terminal output."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
