"""Accounts and tokens, and the rules by which Postgres enforces their rights."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
