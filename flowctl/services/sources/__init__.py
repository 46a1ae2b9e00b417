"""The code of processors outside the recipe: git sources and images."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
