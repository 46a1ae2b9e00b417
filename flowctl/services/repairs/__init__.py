"""Failures and their repairs: retrying, replaying, restarting and giving up."""
