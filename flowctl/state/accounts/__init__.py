"""Accounts and tokens, and the rules by which Postgres enforces their rights."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
