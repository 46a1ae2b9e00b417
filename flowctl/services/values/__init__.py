"""Large values: their stores, their way into and out of them, and their collection."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
