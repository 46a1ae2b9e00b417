"""Accounts and tokens, and the rules by which Postgres enforces their rights."""
